"""Hashes a user's function, so that a deployment can detect that it has changed.

The hash covers the syntax tree, without layout, comments, docstrings, annotations and the names of
local variables. A name from an outer scope is replaced by the hash of its value, such as a constant
or one of the user's own functions or classes. Library code contributes only its name.

Neither the module's name nor bytecode is included, so the hash is the same however the program was
started, and in every version of Python. The exception is a function without source, such as one
made by `exec`, which is hashed by its bytecode.
"""

import ast
import hashlib
import linecache
import re
import sys
import warnings
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import date, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import lru_cache, partial
from inspect import getattr_static
from operator import attrgetter, itemgetter, methodcaller
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Final, TypeAlias

_Definition: TypeAlias = ast.Lambda | ast.FunctionDef | ast.AsyncFunctionDef

_MAX_DEPTH: Final = 12
_MAX_OBJECTS: Final = 50_000
_MAX_ITEMS: Final = 1_000
"""The contents of a larger collection are not hashed. They count as data, and not as code."""
_SCALARS: Final = (str, bytes, int, float, Decimal, Fraction, date, time, timedelta, range)
_IGNORED_FIELDS: Final = frozenset(
    {"ctx", "kind", "annotation", "returns", "type_comment", "type_params", "simple"}
)
_INSTALLED: Final = re.compile(r"[/\\](?:site|dist)-packages[/\\]([^/\\]+)")


def source_hash(*values: object) -> str:
    """Return the hash of a step's functions and parameters."""
    return _digest([_Hasher().of(value, 0) for value in unwrapped(values)])


def class_fields(*values: object) -> frozenset[str]:
    """Return `name:hash of its default` for the fields of the classes that functions use.

    These are the user's dataclasses and pydantic models. They are kept apart from `source_hash`, so
    that the hashes of earlier releases stay valid.
    """
    found = set()
    for value in unwrapped(values):
        (hasher := _Hasher()).of(value, 0)
        for kind in hasher.classes:
            for attribute in ("__dataclass_fields__", "model_fields"):
                with suppress(Exception):  # As in `_Hasher.of`, this may run code of the user.
                    for name, each in getattr(kind, attribute).items():
                        found.add(f"{name}:{source_hash([each.default, each.default_factory])}")
    return frozenset(found)


def used_functions(*values: object) -> Iterator[FunctionType]:
    """Yield the user's functions that these values are, or refer to."""
    for value in unwrapped(values):
        (hasher := _Hasher()).of(value, 0)
        yield from hasher.functions


def _digest(parts: object) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:10]


def variables(function: FunctionType) -> dict[str, object]:
    """Return the variables of a function's closure."""
    found = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The variable is not assigned yet.
            found[name] = cell.cell_contents
    return found


def unwrapped(value: object) -> Iterator[object]:
    """Yield the user's functions and values, removing the wrappers that the DSL put around them."""
    if isinstance(value, FunctionType) and str(value.__module__).startswith("barnabas."):
        value = tuple(filter(callable, variables(value).values()))
    if isinstance(value, tuple):
        for each in value:
            yield from unwrapped(each)
    elif value is not None:
        yield value


@lru_cache(maxsize=16)
def _definitions(source: str) -> list[_Definition]:
    """Return all functions and lambdas in the source, outer ones before those inside them."""
    with suppress(SyntaxError, ValueError), warnings.catch_warnings(action="ignore"):
        return [node for node in ast.walk(ast.parse(source)) if isinstance(node, _Definition)]
    return []


def _definition(function: FunctionType) -> _Definition | None:
    """Return the syntax tree of a function, or None if its source cannot be found."""
    code = function.__code__
    linecache.checkcache(code.co_filename)
    source = "".join(linecache.getlines(code.co_filename, function.__globals__))
    if code.co_filename == "<string>" and sys.argv[:1] == ["-c"]:
        source = sys.orig_argv[-len(sys.argv)]
    places = [(line, at) for line, _, at, end in code.co_positions() if line and at != end]
    for node in reversed(_definitions(source)):
        first = node if isinstance(node, ast.Lambda) else [*node.decorator_list, node][0]
        if (first.lineno, getattr(node, "name", "<lambda>")) != (code.co_firstlineno, code.co_name):
            continue
        if not isinstance(node, ast.Lambda):
            return node
        # A line may have several lambdas, so compare the column positions too.
        body = node.body
        start, end = (body.lineno, body.col_offset), (body.end_lineno, body.end_col_offset)
        if any(start <= place < end for place in places):
            return node
    return None


def _compiled(code: CodeType, names: set[str]) -> list[object]:
    names.update(code.co_names, code.co_freevars)
    constants = [
        _compiled(each, names) if isinstance(each, CodeType) else _Hasher().of(each, 0)
        for each in code.co_consts
    ]
    return [code.co_code, code.co_names, constants]


class _Hasher:
    """Hashes one value and everything that it refers to.

    A value that deployments do not compare gets the empty string as its hash.
    """

    def __init__(self) -> None:
        self._known: dict[int, tuple[object, str]] = {}
        self.classes: list[type] = []
        self.functions: list[FunctionType] = []
        self._package: str | None = None
        """The installed package that contains the step's function, or "" if it is not in one.

        Code in that package counts as the user's own.
        """

    def of(self, value: object, depth: int) -> str:
        # Inspecting a user's object can run its code. A failure there must not stop the start.
        with suppress(Exception):
            if isinstance(value, Enum):
                return self.of(value.value, depth)
            if isinstance(value, _SCALARS):
                return ascii(value)
            known = self._known
            if id(value) not in known and depth < _MAX_DEPTH and len(known) < _MAX_OBJECTS:
                known[id(value)] = value, ""  # a placeholder, in case the value refers to itself
                parts = self._parts(value, depth + 1)
                known[id(value)] = value, "" if parts is None else _digest(parts)
        _, found = self._known.get(id(value), (None, ""))
        return found

    def is_own(self, value: object) -> bool:
        """Whether a function, class or module is the user's, and not a library's."""
        name = value.__name__ if isinstance(value, ModuleType) else str(value.__module__)
        if name.partition(".")[0] in {"barnabas", *sys.stdlib_module_names} - {"__main__"}:
            return False
        installed = _INSTALLED.search(getattr(sys.modules.get(name), "__file__", None) or "")
        package = installed[1] if installed else ""
        if self._package is None:
            self._package = package
        return package in ("", self._package)

    def _parts(self, value: object, depth: int) -> object:
        of = partial(self.of, depth=depth)
        if isinstance(value, tuple | list | set | frozenset | dict):
            items = value.items() if isinstance(value, dict) else value
            found = list(map(of, list(items))) if len(value) <= _MAX_ITEMS else []
            return found if isinstance(value, tuple | list) else sorted(found)
        if isinstance(value, MethodType):
            return of(value.__func__), of(value.__self__)
        if isinstance(value, partial):
            return of(value.func), of(value.args), of(value.keywords)
        if isinstance(value, re.Pattern):
            return value.pattern, int(value.flags)
        if isinstance(value, itemgetter | attrgetter | methodcaller | tzinfo):
            return str(value)
        if isinstance(value, property):
            return of(value.fget)
        if isinstance(value, FunctionType) and self.is_own(value):
            self.functions.append(value)
            defaults = of(value.__defaults__), of(value.__kwdefaults__)
            return self._function(value, depth), defaults
        if isinstance(value, type) and self.is_own(value):
            self.classes.append(value)
            own = [each for each in reversed(value.__mro__) if self.is_own(each)]
            return of({n: v for each in own for n, v in vars(each).items() if _is_written(n, v)})
        if not isinstance(value, type | ModuleType) and self.is_own(type(value)):
            slots = getattr(value, "__match_args__", ())
            fields = getattr(value, "__dict__", None) or {n: getattr(value, n, None) for n in slots}
            return of(type(value)), of(fields)
        # A library's callable may be a decorator around the user's function.
        if callable(value):
            wrapped = getattr(value, "__wrapped__", None)
            return getattr(value, "__name__", None) if wrapped is None else of(wrapped)
        return None

    def _function(self, function: FunctionType, depth: int) -> object:
        scope = function.__globals__ | variables(function)
        if (node := _definition(function)) is not None:
            return _Syntax(node, scope, self, depth).function()
        names: set[str] = set()
        code = _compiled(function.__code__, names)
        return code, [self.of(scope.get(name), depth) for name in sorted(names)]


def _is_written(name: str, value: object) -> bool:
    """Whether the user wrote this class member.

    The members that Python adds are not hashed, because they differ between Python versions.
    """
    if isinstance(value, FunctionType) and name in ("__init__", "__post_init__", "__call__"):
        return _definition(value) is not None
    return not (name.startswith("_") and name.endswith("_"))


class _Syntax:
    """Converts a function's syntax tree to nested lists, without the details that do not count."""

    def __init__(
        self, root: _Definition, scope: Mapping[str, object], hasher: _Hasher, depth: int
    ) -> None:
        self._root, self._scope, self._hasher, self._depth = root, scope, hasher, depth
        bound = (
            node.arg if isinstance(node, ast.arg) else node.id
            for node in ast.walk(root)
            if isinstance(node, ast.arg | ast.Name)
            if isinstance(getattr(node, "ctx", ast.Store()), ast.Store)
        )
        self._locals = {name: number for number, name in enumerate(dict.fromkeys(bound))}

    def function(self) -> object:
        """Convert the function's body. A `def` that only returns a value equals the same lambda."""
        root = self._root
        names = [each.arg for each in (*root.args.posonlyargs, *root.args.args)]
        self._locals |= {name: -position for position, name in enumerate(names, 1)}
        return self._tree([ast.Return(root.body)] if isinstance(root, ast.Lambda) else root.body)

    def _outer(self, node: object) -> object:
        """Return the value of a non-local name, such as `RATE` or `settings.RATE`, or None."""
        if isinstance(node, ast.Name) and node.id not in self._locals:
            return None if node.id.startswith("__") else self._scope.get(node.id)
        if isinstance(node, ast.Attribute):
            owner = self._outer(node.value)
            if type(owner) is ModuleType and self._hasher.is_own(owner):
                return getattr_static(owner, node.attr, None)
        return None

    def _tree(self, node: object) -> object:
        if isinstance(node, list):
            return [self._tree(each) for each in node if not _is_docstring(each)]
        if not isinstance(node, ast.AST):
            return ascii(node)
        if isinstance(node, ast.Constant):
            return ascii(node.value)
        if found := self._hasher.of(self._outer(node), self._depth):
            return found
        if isinstance(node, ast.Name | ast.arg):
            name = node.id if isinstance(node, ast.Name) else node.arg
            return self._locals.get(name, name)
        if isinstance(node, ast.JoinedStr):  # some Python versions add empty strings
            return ["f", *(piece for piece in map(self._tree, node.values) if piece != "''")]
        # Skip empty fields. Later versions of Python add fields, which are empty in code that older
        # versions can run.
        fields = ((n, v) for n, v in ast.iter_fields(node) if n not in _IGNORED_FIELDS)
        return [
            type(node).__name__,
            *((n, self._tree(v)) for n, v in fields if v not in (None, [])),
        ]


def _is_docstring(node: object) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)

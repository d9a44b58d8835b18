"""Reads what a user's function computes from its bytecode, without calling it. Pure.

Only constants, names and operators are used, since those stay the same when the code is reformatted
or Python is upgraded.
"""

from __future__ import annotations

import builtins
import dis
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields, is_dataclass
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from operator import attrgetter, itemgetter
from types import CodeType, FunctionType, MethodType
from typing import Final

_DEPTH: Final = 8
_MAX_ITEMS: Final = 100
_METHODS: Final = frozenset({*dir(dict), *dir(str), *dir(bytes), *dir(list)})
_CONSTANTS: Final = ("LOAD_CONST", "RETURN_CONST", "LOAD_SMALL_INT", "KW_NAMES")
_COMMON_LITERALS: Final = {repr(each): each for each in (None, "", True, False, -1)}
"""Python 3.15 loads these by number, and earlier versions as constants."""
_VARIABLES: Final = ("LOAD_GLOBAL", "LOAD_DEREF", "LOAD_FAST")
_ATTRIBUTES: Final = ("LOAD_ATTR", "LOAD_METHOD")
_SCALARS: Final = (str, bytes, int, float, Decimal, date, timedelta, re.Pattern)


def scope_of(function: FunctionType) -> dict[str, object]:
    """The values of its free variables and default arguments."""
    code = function.__code__
    last_first = code.co_varnames[: code.co_argcount][::-1], (function.__defaults__ or ())[::-1]
    found = dict(zip(*last_first, strict=False)) | (function.__kwdefaults__ or {})
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The variable is not assigned yet.
            found[name] = cell.cell_contents
    return found


def package_of(function: FunctionType) -> str:
    """The top-level package that defines it."""
    return (function.__module__ or "").partition(".")[0]


def _operands(function: FunctionType, each: dis.Instruction) -> list[object]:
    """The values that an instruction loads, as far as they are known before the call."""
    if each.opname in _CONSTANTS:
        return [each.argval]
    if not each.opname.startswith(_VARIABLES):
        return []
    scope = function.__globals__ if each.opname == "LOAD_GLOBAL" else scope_of(function)
    names = each.argval if isinstance(each.argval, tuple) else [each.argval]
    return [scope[name] for name in names if name in scope]


def _instructions(code: CodeType) -> list[dis.Instruction]:
    """Including those of comprehensions and inner functions."""
    found = []
    for each in dis.get_instructions(code):
        if each.opname == "KW_NAMES":
            found.append(each._replace(argval=code.co_consts[each.arg or 0]))
        elif each.opname == "LOAD_COMMON_CONSTANT" and each.argrepr in _COMMON_LITERALS:
            found.append(each._replace(opname="LOAD_CONST", argval=_COMMON_LITERALS[each.argrepr]))
        elif isinstance(each.argval, CodeType):
            found += _instructions(each.argval)
        elif each.opname != "EXTENDED_ARG":
            found.append(each)
    return found


def _is_subscript(each: dis.Instruction) -> bool:
    return each.opname == "BINARY_SUBSCR" or (each.opname, each.argrepr) == ("BINARY_OP", "[]")


def words(function: object, *, data: bool) -> set[str]:
    """The constants, names and operators in a function and its helpers.

    `data` includes the small collections and dataclasses that it refers to.
    """
    found: set[str] = set()
    seen: dict[int, object] = {}
    level = [function]
    for _ in range(_DEPTH):
        new = {id(value): value for value in level if id(value) not in seen}
        seen |= new
        found |= {repr(value) for value in new.values() if isinstance(value, _SCALARS)}
        level = [part for value in new.values() for part in _parts(value, data)]
    return found


def _parts(value: object, data: bool) -> Iterable[object]:
    found: Iterable[object] = ()
    if isinstance(value, FunctionType):
        found = _wrapped(value) if package_of(value) == "barnabas" else _body(value)
    elif isinstance(value, MethodType):
        found = value.__func__, value.__self__
    elif isinstance(value, partial):
        found = value.func, *value.args, *value.keywords.values()
    elif isinstance(value, itemgetter | attrgetter | slice):
        found = value.__reduce__()[1]
    elif isinstance(value, Enum):
        found = [value.name]
    elif isinstance(value, tuple | frozenset):
        found = value
    elif data and isinstance(value, list | set | dict) and len(value) <= _MAX_ITEMS:
        found = list(value.items() if isinstance(value, dict) else value)
    elif data and is_dataclass(value) and not isinstance(value, type):
        found = [getattr(value, each.name, None) for each in fields(value)]
    elif callable(value):
        found = [getattr(value, "__name__", type(value).__name__)]
    return found


def _wrapped(wrapper: FunctionType) -> list[object]:
    return [value for value in scope_of(wrapper).values() if callable(value)]


def unwrapped(function: object) -> object:
    """The user's function inside the DSL's wrappers, or None."""
    for _ in range(_DEPTH):
        if not isinstance(function, FunctionType) or package_of(function) != "barnabas":
            return function
        inner = _wrapped(function)
        function = inner[0] if len(inner) == 1 else None
    return None


def _body(function: FunctionType) -> Iterator[object]:
    """Leaves out `is` and booleans, which newer compilers add on their own."""
    yield from scope_of(function).values()
    for each in _instructions(function.__code__):
        if each.opname in ("BINARY_OP", "COMPARE_OP", "CONTAINS_OP") and not _is_subscript(each):
            yield f"{each.opname} {each.argval}"
        elif each.opname == "UNARY_NOT":
            yield "not"
        elif (each.opname in _ATTRIBUTES and each.argval != "get") or (
            each.opname == "LOAD_GLOBAL" and each.argval not in function.__globals__
        ):
            yield each.argval
        for value in _operands(function, each):
            if isinstance(value, FunctionType) and package_of(value) != package_of(function):
                yield value.__name__
            elif not isinstance(value, bool):
                yield value


@dataclass(slots=True)
class Reads:
    """What functions take from a record."""

    fields: set[str] = field(default_factory=set)
    """Keys, indexes and attributes."""
    numbers: set[str] = field(default_factory=set)
    """The literals that they calculate or slice with."""
    exact: bool = True
    """Whether they are plain expressions, so that the result depends on just these."""

    def add(self, function: object, item: int | None = None, depth: int = _DEPTH) -> None:
        """Add what a function reads, or only what goes into one `item` of the pair it returns."""
        if isinstance(function, itemgetter | attrgetter):
            self.fields.update(map(str, function.__reduce__()[1]))
        elif isinstance(function, MethodType | partial):
            self.exact = False
            inner, *given = _parts(function, False)
            self.fields.update(value for value in given if isinstance(value, str))
            self.add(inner, item, depth)
        elif not isinstance(function, FunctionType) or depth <= 0:
            self.exact &= getattr(function, "__module__", "") in ("builtins", "_operator")
        elif package_of(function) == "barnabas":
            for inner in _wrapped(function):
                self.add(inner, item, depth - 1)
        else:
            code = _instructions(function.__code__)
            plain = not any("JUMP" in each.opname or "STORE" in each.opname for each in code)
            if item is not None:
                code = _item(code, item) if plain else []
            self.exact &= plain and bool(code)
            self._scan(function, code, depth)

    def _scan(self, function: FunctionType, code: Sequence[dis.Instruction], depth: int) -> None:
        outside = False  # Whether the object at hand is a module, a setting or `self`.
        for index, each in enumerate(code):
            if each.opname in _ATTRIBUTES:
                if each.opname == "LOAD_METHOD" or "NULL" in each.argrepr:
                    self.exact &= each.argval in _METHODS
                elif not outside:
                    self.fields.add(each.argval)
                continue
            values = _operands(function, each)
            last = each.argval[-1:] if isinstance(each.argval, tuple) else (each.argval,)
            outside = bool(values) or last == ("self",)
            before, after = code[max(index - 1, 0)], code[min(index + 1, len(code) - 1)]
            is_key = (
                _is_subscript(after)
                or [n.opname for n in code[index + 1 : index + 3]] == ["COPY"] * 2  # v["a"] += 1
                or (before.opname in _ATTRIBUTES and before.argval == "get")
            )
            if each.opname == "LOAD_GLOBAL" and not values:
                self.exact &= hasattr(builtins, each.argval) and each.argval != "getattr"
            for value in values:
                if is_key and isinstance(value, str | int):
                    self.fields.add(str(value))
                elif each.opname not in _CONSTANTS:
                    self.exact = False
                    if isinstance(value, FunctionType) and package_of(value) == package_of(
                        function
                    ):
                        self.add(value, None, depth // 2 - 1)
                elif "CALL" not in after.opname:
                    literals = _parts(value, False) if isinstance(value, slice) else [value]
                    self.numbers.update(
                        str(n).removesuffix(".0") for n in literals if type(n) in (int, float)
                    )


def _item(code: list[dis.Instruction], item: int) -> list[dis.Instruction]:
    """The instructions for one item of `return first, second`. Empty for any other function."""
    *body, pair, _ = code
    if (pair.opname, pair.arg) == ("BUILD_TUPLE", 2):
        pushed = 0
        for index in reversed(range(len(body))):
            pushed += dis.stack_effect(body[index].opcode, body[index].arg)
            if pushed >= 1:
                return body[index:] if item else body[:index]
    return []

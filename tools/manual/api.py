"""The reference of the Python API: a page for each public module.

It reads the imported objects, not the sources, because packages export their names lazily and the
blocking clients get their docstrings at import (`client/shared_docs.py`).
"""

import ast
import enum
import functools
import inspect
import re
import sys
import textwrap
import typing
from annotationlib import Format
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any, NamedTuple

from tools.manual.markdown_text import anchor, blocks, escaped, fenced, table

#: Every name that these export is public. A name that several export is described under the first.
MODULES = {
    "barnabas": "The clients for asyncio, their results and their errors.",
    "barnabas.events": "An event store: append if the version matches, and read one key.",
    "barnabas.sync": "The same clients for blocking code.",
    "barnabas.admin": "What `Admin` takes and returns.",
    "barnabas.client.errors": "The clients' errors. `barnabas` exports the common ones.",
    "barnabas.wire.errors": "Kafka's error codes.",
    "barnabas.serialization": "Serializers, and the client of a schema registry.",
    "barnabas.streams": "Streams: the DSL, the Processor API, and the running application.",
    "barnabas.streams.testing": "Tests of a topology without a broker.",
    "barnabas.connect": "Your own connectors, converters and transforms.",
    "barnabas.connect.testing": "Tests of a connector without a worker.",
    "barnabas.sql": "SQL over topics.",
    "barnabas.gateway": "A topic as server-sent events, from your own web application.",
    "barnabas.metrics": "The metrics of any part, for Prometheus and OpenTelemetry.",
    "barnabas.testing": "A node or a cluster inside a test.",
    "barnabas.testing.pytest_plugin": "The pytest fixtures. They need no import.",
    "barnabas.testing.checkers": "Checks of what clients have seen.",
}
#: Public names of other modules, by the page that has them.
ALSO = {
    "barnabas.serialization": [
        "barnabas.serialization.csv_:RowReader",
        "barnabas.serialization.text:TextError",
        "barnabas.serialization.text:decode_text",
    ],
    "barnabas.testing": [
        "barnabas.testing.faults:Faults",
        "barnabas.registry.server:RegistryThread",
    ],
}
LINE_LENGTH = 88
_SECTION = re.compile(
    r"(?m)^(Args|Attributes|Raises|Returns|Yields|Examples?):\n((?:(?: +.*)?(?:\n|\Z))+)"
)


class Export(NamedTuple):
    """A public name, and the module to import it from."""

    module: str
    name: str
    value: Any


def exports(page: str) -> list[Export]:
    """What the page of a module describes, by name."""
    module = import_module(page)
    own = (n for n, v in vars(module).items() if getattr(v, "__module__", "") == page)
    names = getattr(module, "__all__", None) or [*getattr(module, "_PLACES", ()), *own]
    places = {(page, name) for name in names if not name.startswith(("_", "pytest_"))}
    places |= {tuple(place.split(":")) for place in ALSO.get(page, ())}
    found = [Export(home, name, getattr(import_module(home), name)) for home, name in places]
    return sorted(found, key=lambda each: (each.name.lower(), each.name))


@functools.cache
def _links() -> dict[int, str]:
    """Where each object is described, by its id."""
    links: dict[int, str] = {}
    for module in MODULES:
        for each in exports(module):
            links.setdefault(id(each.value), f"{module}.md#{_anchor(module, each.name)}")
    return links


def _anchor(module: str, name: str) -> str:
    """`Transform` and `transform` would share an anchor, so the second one has a number."""
    twin = name.islower() and hasattr(import_module(module), name.capitalize())
    return anchor(name) + ("-1" if twin else "")


def overview() -> str:
    """The page that lists the modules."""
    rows = ((f"[`{module}`](api/{module}.md)", text) for module, text in MODULES.items())
    about = (
        "Signatures, arguments, errors and examples of every public name, as `help()` shows them."
    )
    return blocks(["# Python API", about, table(("Module", "Content"), rows)])


def page(module: str) -> str:
    """The page of one module."""
    parts, elsewhere = [], []
    for home, name, value in exports(module):
        link = _links()[id(value)]
        if not link.startswith(f"{module}.md#"):
            elsewhere.append(f"[`{name}`]({link})")
            continue
        parts += [f"## `{name}`", f"Import it from `{home}`." if home != module else ""]
        if typing.get_origin(value):
            parts.append(fenced(f"{name} = {_annotation(value)}", "python"))
        elif inspect.isclass(value):
            parts += _class(name, value)
        elif callable(value):
            parts += _function(name, inspect.unwrap(value))
        else:
            parts.append(fenced(f"{name} = {_default(value)}", "python"))
    also = f"This module also exports {', '.join(elsewhere)}." if elsewhere else ""
    return blocks([f"# `{module}`", MODULES[module], also, *parts])


def _is_ours(value: object) -> bool:
    return (getattr(value, "__module__", None) or "").partition(".")[0] == "barnabas"


def _class(name: str, cls: type) -> Iterator[str]:
    init = inspect.getattr_static(cls, "__init__")
    written = inspect.isfunction(init) and _is_ours(init) and init.__code__.co_filename[0] != "<"
    if written:
        yield fenced(_signature(f"class {name}", init, constructor=True), "python")
    bases = [f"[`{b.__name__}`]({_links()[id(b)]})" for b in cls.__bases__ if id(b) in _links()]
    yield f"A subclass of {', '.join(bases)}." if bases else ""
    doc = inspect.cleandoc(vars(cls).get("__doc__") or "")
    yield _docstring("" if doc.startswith(f"{cls.__name__}(") else doc)
    yield _docstring(inspect.cleandoc(init.__doc__ or "")) if written else ""
    # A public base class has its own section.
    described = {each for base in cls.__mro__[1:] if id(base) in _links() for each in base.__mro__}
    owners = [each for each in cls.__mro__ if _is_ours(each) and each not in described]
    fields = {row[0]: row for owner in reversed(owners) for row in _fields(owner)}
    first = "Member" if issubclass(cls, enum.Enum) else "Attribute"
    yield table(
        (first, "Type", "Value" if first == "Member" else "Default", "Meaning"), fields.values()
    )
    for member in sorted({n for owner in owners for n in vars(owner) if not n.startswith("_")}):
        if f"`{member}`" not in fields:
            yield from _member(f"{name}.{member}", inspect.getattr_static(cls, member))


def _fields(cls: type) -> Iterator[tuple[str, str, str, str]]:
    """The assignments in a class's body, each with the string after it or the `#:` lines before."""
    lines, classes = _source(cls.__module__)
    body = classes[cls.__name__].body if cls.__name__ in classes else []
    for node, after in zip(body, [*body[1:], None], strict=False):
        if not isinstance(node, ast.Assign | ast.AnnAssign):
            continue
        name = ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target)
        if name.startswith("_"):
            continue
        above = re.search(r"(?:^ *#:.*\n)*\Z", "".join(lines[: node.lineno - 1][-9:]), re.MULTILINE)
        doc = above[0].replace("#:", "")
        if isinstance(after, ast.Expr) and isinstance(after.value, ast.Constant):
            doc = str(after.value.value)
        kind = f"`{ast.unparse(node.annotation)}`" if isinstance(node, ast.AnnAssign) else ""
        value = ast.unparse(node.value) if node.value else ""
        plain = value and len(value) < 40 and not value.startswith(("field(", "auto(", "enum."))
        yield f"`{name}`", kind, f"`{value}`" if plain else "", escaped(doc)


@functools.cache
def _source(module: str) -> tuple[list[str], dict[str, ast.ClassDef]]:
    text = inspect.getsource(sys.modules[module])
    classes = {node.name: node for node in ast.parse(text).body if isinstance(node, ast.ClassDef)}
    return text.splitlines(keepends=True), classes


def _member(name: str, member: Any) -> Iterator[str]:
    if isinstance(member, property | functools.cached_property):
        getter = member.fget if isinstance(member, property) else member.func
        kind = _annotation(_written_signature(getter).return_annotation)
        yield f"### `{name}`"
        yield fenced(f"{name.partition('.')[2]}: {kind}", "python")
        yield _docstring(inspect.getdoc(member) or "")
    elif inspect.isfunction(function := getattr(member, "__func__", member)):
        yield f"### `{name}`"
        # A class method or a static one is called through its class, so the name keeps that.
        yield from _function(name if function is not member else name.partition(".")[2], function)


def _function(name: str, function: Callable[..., Any]) -> Iterator[str]:
    prefix = "async " if inspect.iscoroutinefunction(function) else ""
    forms = typing.get_overloads(function) or [function]
    text = "\n".join(_signature(prefix + name, form) for form in forms)
    yield fenced(text, "python")
    yield _docstring(inspect.getdoc(function) or "")
    scope = inspect.unwrap(function).__globals__
    words = dict.fromkeys(re.findall(r"\b[A-Z]\w+", text.partition("(")[2]))
    types = [f"[`{w}`]({_links()[id(scope[w])]})" for w in words if id(scope.get(w)) in _links()]
    yield f"Types: {', '.join(types)}" if types else ""


def _written_signature(function: Callable[..., Any]) -> inspect.Signature:
    """The annotations stay as the source has them, so an alias is shown by its name."""
    return inspect.signature(function, annotation_format=Format.STRING)


def _signature(name: str, function: Callable[..., Any], *, constructor: bool = False) -> str:
    signature = _written_signature(function)
    parameters = [
        each.replace(
            annotation=_code(each.annotation, _annotation), default=_code(each.default, _default)
        )
        for each in signature.parameters.values()
        if each.name not in ("self", "cls")
    ]
    texts, starred = [], False
    for each in parameters:
        if each.kind is each.KEYWORD_ONLY and not starred:
            texts.append("*")
        starred = starred or each.kind in (each.KEYWORD_ONLY, each.VAR_POSITIONAL)
        texts.append(str(each))
    returns = signature.return_annotation
    end = "" if constructor or returns is signature.empty else f" -> {_annotation(returns)}"
    line = f"{name}({', '.join(texts)}){end}"
    if len(line) <= LINE_LENGTH:
        return line
    return "\n".join([f"{name}(", *(f"    {text}," for text in texts), f"){end}"])


class _Code(str):
    """Text that `inspect.Parameter` prints without quotes."""

    def __repr__(self) -> str:
        return str(self)


def _code(value: object, text_of: Callable[[object], str]) -> object:
    return value if value is inspect.Parameter.empty else _Code(text_of(value))


def _annotation(value: object) -> str:
    text = value if isinstance(value, str) else inspect.formatannotation(value)
    return re.sub(r"\b(?:[a-z_]+\.)+(?=[A-Z])|~", "", text)


def _default(value: object) -> str:
    if isinstance(value, enum.Enum):
        return f"{type(value).__name__}.{value.name}"
    text = getattr(value, "__name__", None) or repr(value)
    return "..." if "<" in text and not isinstance(value, str) else text


def _docstring(doc: str) -> str:
    """A docstring with sections in Google's style, as Markdown."""
    pieces = _SECTION.split(doc)
    parts = [_prose(pieces[0])]
    for title, body, after in zip(pieces[1::3], pieces[2::3], pieces[3::3], strict=True):
        text = textwrap.dedent(body).strip()
        if title.startswith("Example"):
            parts += ["**Example**", fenced(text, "python")]
        else:
            parts += [f"**{'Arguments' if title == 'Args' else title}**", _entries(text)]
        parts.append(_prose(after))
    return blocks(parts).strip()


def _entries(text: str) -> str:
    entries = (" ".join(entry.split()) for entry in re.split(r"\n(?=\S)", text))
    named = (re.sub(r"^([\w*., ]+): ", r"`\1`: ", entry) for entry in entries)
    return "\n".join(f"- {_prose(entry)}" for entry in named)


def _prose(text: str) -> str:
    return re.sub(r"\bdocs/([\w/-]+\.md)", r"[\1](../../\1)", escaped(text.strip()))

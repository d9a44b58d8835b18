"""Rewrites the .proto text that Java's tools accept and print into text that protoc accepts.

Java's tools parse with Square's Wire library, which is more lenient than protoc. Wire checks
neither options nor the uniqueness of JSON names, and it allows lists in option values where protoc
does not.

A `mask_*` function hides a construct that protoc would refuse. The matching `unmask_*` function
restores it in the compiled file.
"""

import re
from collections import Counter
from collections.abc import Callable, Container, Iterator
from typing import Any, Final

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats.protobuf_text import json_name

MAX_DEPTH: Final = 32
_STRING: Final = r""""(?:[^"\\\n]|\\.)*+"?|'(?:[^'\\\n]|\\.)*+'?"""
_COMMENT: Final = r"//[^\n]*|/\*.*?(?:\*/|\Z)"
_TOKEN: Final = re.compile(rf"{_COMMENT}|({_STRING}|\d[\d.]*+[eE][+-]\d+|[\w.]+|\S)", re.DOTALL)
_MAP_ENTRY: Final = re.compile(
    rf"({_COMMENT}|{_STRING})|\boption\s++map_entry(?=\s*+=\s*+true\b)", re.DOTALL
)
_META: Final = re.compile(r"\.?confluent\.(file|message|field|enum|enum_value)_meta")
_MASK: Final = "BarnabasMask"
_NESTING: Final = {**dict.fromkeys("{[(<", 1), **dict.fromkeys("}])>", -1)}
Tokens = list[str]


def tokens_of(text: str) -> Tokens:
    """Split .proto text into tokens, dropping comments."""
    return list(filter(None, _TOKEN.findall(text)))


def imports_of(tokens: Tokens) -> list[str]:
    """Return the names of the imported files. Raises `InvalidSchema` if nesting is too deep."""
    imports: list[str] = []
    depth, statement = 0, ""
    for token in tokens:
        depth += (token in "{<") - (token in "}>")
        if depth > MAX_DEPTH:
            raise InvalidSchema(f"it is nested more than {MAX_DEPTH} levels deep")
        if token in ";{}":
            statement = ""
        elif not statement:
            statement = token
            imports += [""] if token == "import" and depth <= 0 else []
        elif statement == "import" and depth <= 0 and imports and token[0] in "\"'":
            imports[-1] += token[1:-1]
    return imports


def uses_meta(tokens: Tokens) -> bool:
    """Whether the text uses one of Confluent's options, such as `confluent.field_meta`.

    Confluent's converter writes these options without importing the file that declares them.
    """
    return any(map(_META.match, tokens))


def mask_entries(text: str) -> str:
    """Replace `option map_entry` with a placeholder option.

    Java writes out the entry type of a map as a message with this option, which protoc refuses.
    """
    return _MAP_ENTRY.sub(lambda found: found[1] or "option no_standard_descriptor_accessor", text)


def unmask_entries(file: Any) -> None:
    """Undo `mask_entries` in the compiled file. Raises `InvalidSchema`."""
    for siblings, message in messages_of(file):
        if message.options.no_standard_descriptor_accessor:
            message.options.ClearField("no_standard_descriptor_accessor")
            message.options.map_entry = True
            is_used = any(each.type_name.endswith(f".{message.name}") for each in siblings)
            if [each.number for each in message.field] != [1, 2] or not is_used:
                raise InvalidSchema(
                    f"the map entry {message.name} needs key = 1 and value = 2, and must be "
                    "nested in a message that has a field of its type"
                )


def mask_names(tokens: Tokens) -> Tokens:
    """Add a suffix to fields whose JSON names collide, such as `Deleted` and `__deleted`."""
    masked = list(tokens)
    spellings: dict[str, dict[str, int]] = {}
    for at in range(1, len(tokens) - 2):
        kind, name, sign, number = tokens[at - 1 : at + 3]
        if sign == "=" and number.isdecimal() and kind[-1].isalnum() and kind != "option":
            known = spellings.setdefault(json_name(name), {})
            if rank := known.setdefault(name, len(known)):
                masked[at] = f"{name}{_MASK}{rank}"
    return masked


def unmask_names(file: Any) -> None:
    """Undo `mask_names`. If JSON names collide, each field's name becomes its JSON name."""
    for _, message in messages_of(file):
        for each in (*message.field, *message.oneof_decl):
            each.name = each.name.partition(_MASK)[0]
        names = [f.json_name.partition(_MASK)[0] or json_name(f.name) for f in message.field]
        counts = Counter(names)
        for field, name in zip(message.field, names, strict=True):
            field.json_name = field.name if counts[name] > 1 else name


def messages_of(file: Any) -> list[tuple[Any, Any]]:
    """Return a (parent's fields, message) pair for every message, including nested ones.

    A top-level message has no parent, so its first element is empty.
    """
    found: list[tuple[Any, Any]] = [((), each) for each in file.message_type]
    for _, message in found:
        found += [(message.field, each) for each in message.nested_type]
    return found


def without_options(tokens: Tokens) -> str:
    """Return the text with only those options that change how data is encoded or checked."""
    kept = ("default", "json_name", "packed", "features", "allow_alias", "no_standard_descriptor")
    return _rewritten(tokens, lambda option: [option] if option[0].startswith(kept) else [])


def without_lists(tokens: Tokens, repeated: Container[str]) -> str:
    """Return the text without the lists in option values that protoc refuses.

    An option whose value is a list is repeated for each element. Inside a value, a list of messages
    is merged into one message, unless `repeated` has the name of its field.
    """

    def rewrite(option: Tokens) -> list[Tokens]:
        at = option.index("=") + 1
        name = [f".{t.lstrip('.')}" if _META.fullmatch(t) else t for t in option[:at]]
        if option[at : at + 1] != ["["]:
            return [name + _merged(option[at:], repeated)]
        return [name + _merged(each, repeated) for each in _split(option[at + 1 : -1])]

    return _rewritten(tokens, rewrite)


def _merged(value: Tokens, repeated: Container[str]) -> Tokens:
    found, at = [], 0
    while at < len(value):
        found.append(value[at])
        if value[at + 1 : at + 4] == [":", "[", "{"] and value[at] not in repeated:
            end = _find(value, at + 3, "]")
            parts = [token for part in _split(value[at + 3 : end]) for token in part[1:-1]]
            found += ["{", *_merged(parts, repeated), "}"]
            at = end
        at += 1
    return found


def _rewritten(tokens: Tokens, rewrite: Callable[[Tokens], list[Tokens]]) -> str:
    """Return the text with each option replaced by the options that `rewrite` returns for it.

    `rewrite` receives the tokens of one `name = value`.
    """
    found, at = [], 0
    while at < len(tokens):
        token = tokens[at]
        if token == "[" or (token == "option" and (not at or tokens[at - 1] in ";{}")):
            end = _find(tokens, at + 1, "]" if token == "[" else ";")
            options = [
                " ".join(each)
                for option in _split(tokens[at + 1 : end])
                for each in (rewrite(option) if "=" in option else [option])
            ]
            if token == "option":
                found += [f"option {each};" for each in options]
            elif options:
                found.append(f"[{', '.join(options)}]")
            at = end
        else:
            found.append(token)
        at += 1
    return " ".join(found)


def _find(tokens: Tokens, start: int, wanted: str) -> int:
    """Return the index of the next `wanted` token outside brackets, or `len(tokens)`."""
    depth = 0
    for at in range(start, len(tokens)):
        if tokens[at] == wanted and not depth:
            return at
        depth += _NESTING.get(tokens[at], 0)
    return len(tokens)


def _split(tokens: Tokens) -> Iterator[Tokens]:
    at = 0
    while at < len(tokens):
        end = _find(tokens, at, ",")
        yield tokens[at:end]
        at = end + 1

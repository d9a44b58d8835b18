"""Infers column types from every JSON value of a topic.

Values are checked against the types seen so far by a msgspec decoder, which is fast. Only a value
that fails this check is walked in Python, to widen the types.

An object that cannot be a struct is `JSON`. Its keys may be countless, so each gets a type only when
a query names it (`Schema.with_key`), but then by the same rules as a struct's field.
"""

import re
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from copy import copy, deepcopy
from typing import Annotated, Any, Final, NamedTuple, TypeAlias, cast

import msgspec

Type: TypeAlias = "str | list[Type] | dict[str, Type] | None"
"""An inferred type: a DuckDB type name, a list with its element type, or a dict for a struct.

A map is a dict with only the key `ANY_KEY`. The type is None as long as only null has been seen.
"""
FieldPath: TypeAlias = tuple[str, ...]
"""The names that lead to a field. The elements of a list have the list's path."""
Declared: TypeAlias = Mapping[FieldPath, str]
"""The DuckDB types that a record's own schema gives to fields."""

ANY_KEY: Final = "\0"
"""A step in a `FieldPath` that matches every key of a map."""
_OTHER_KEYS: Final = "\0\0"
"""Stands for the keys of an object that have no type. Its name keeps the object `JSON`."""
MAX_COLUMNS: Final = 1000
_MAX_NESTED_FIELDS: Final = 100
_MAX_DEPTH: Final = 5
_INT64: Final = range(-(2**63), 2**63)
_EXACT_IN_A_DOUBLE: Final = range(-(2**53), 2**53 + 1)
LARGE: Final = "INT8"
"""The type of integers that a DOUBLE would round. To DuckDB it is just an alias of BIGINT."""
ORDINARY_WHOLE_DIGITS: Final = 20
"""The most digits before the decimal point that an ordinary DECIMAL column needs.

When schema versions have different scales, a column takes the larger scale only if this many digits
still fit. A column that has a value with more digits is marked with the type name NUMERIC, DuckDB's
alias of DECIMAL, and its scale is never increased.
"""
_DECIMAL: Final = re.compile(r"(DECIMAL|NUMERIC)\(38,(\d+)\)")
_SMALL: Final = Annotated[int, msgspec.Meta(ge=_EXACT_IN_A_DOUBLE[0], le=_EXACT_IN_A_DOUBLE[-1])]
_WIDER: Final = {frozenset(("BIGINT", each)): each for each in ("DOUBLE", LARGE)}
_WIDENS_TO: Final = {"DOUBLE": ("BIGINT",), "VARCHAR": ("BIGINT", LARGE, "DOUBLE", "BOOLEAN")}
"""For each scalar type, the types that one more value can turn into it."""
_WHOLE: Final = ""
"""Ends the path of a struct or a list itself, because a list's own path stands for its elements."""
_SCALARS: Final = {bool: "BOOLEAN", int: "BIGINT", float: "DOUBLE", str: "VARCHAR"}
_TIME_TYPES: Final = ("DATE", "TIME", "INTERVAL")
_AS_IN_JSON: Final = ("BOOLEAN", "BIGINT", "VARCHAR")
_CHECKS: Final[dict[str, Any]] = {
    "BOOLEAN": bool,
    "BIGINT": _SMALL,
    LARGE: Annotated[int, msgspec.Meta(ge=_INT64[0], le=_INT64[-1])],
    "DOUBLE": _SMALL | float,
    "VARCHAR": str | float | bool,
}


class Declaration(NamedTuple):
    """What a record's own schema says about its fields."""

    types: Declared
    outline: bytes = b"{}"
    """The schema's shape as JSON, with every field, struct, list and map. Scalars are null."""
    name: str = ""
    """The name of the record's type, if it has one."""
    version: int | None = None
    """The version of the registry's schema that wrote the record, if that is known."""
    unfit: tuple[tuple[FieldPath, str], ...] = ()
    """The declared types that `types` has replaced, because they can't hold a value exactly."""
    counted: tuple[FieldPath, ...] = ()
    """The times that Connect's transforms can make of integers, without changing the number."""
    assumed: tuple[FieldPath, ...] = ()
    """Those of them that the record has as plain integers, and only a later version as times."""


class Schema:
    """The inferred fields and types of a topic's values, in the order of first appearance."""

    def __init__(self) -> None:
        self.fields: dict[str, Type] = {}
        self.truncated = False
        """Whether there are more fields than `MAX_COLUMNS`."""
        self.declared: dict[FieldPath, str] = {}
        """The types that records' own schemas declare, and that fit every value seen so far."""
        self._undeclared: set[FieldPath] = set()
        self.times: dict[FieldPath, str] = {}
        """The types of time that any schema has declared, even if some value does not fit them."""
        self.counted: frozenset[FieldPath] = frozenset()
        """The fields that any schema has as `Declaration.counted`."""
        self.converted: frozenset[FieldPath] = frozenset()
        """Those of them whose stored integers have to be read as times."""
        self.assumed: frozenset[FieldPath] = frozenset()
        """The fields that any schema has as `Declaration.assumed`."""
        self.keys: frozenset[FieldPath] = frozenset()
        """The fields that `with_key` has typed."""
        self.type_names: set[str] = set()
        self._outlines: set[bytes] = set()
        self._decode = self._decoder()

    def __deepcopy__(self, _memo: object) -> Schema:
        """Copy the types. The decoder cannot be copied, but is immutable and so is shared."""
        other = copy(self)
        other.fields, other.declared = deepcopy(self.fields), dict(self.declared)
        other.times, other.type_names = dict(self.times), set(self.type_names)
        other._undeclared, other._outlines = set(self._undeclared), set(self._outlines)
        return other

    def with_types(self, types: Mapping[FieldPath, Type]) -> Schema:
        """Return a copy for one query, in which these fields exist and have these types."""
        other = deepcopy(self)
        for path, kind in types.items():
            _replaced(other.fields, path, deepcopy(kind))
            other.declared = {p: k for p, k in other.declared.items() if not _covers(p, path)}
        return other

    def with_times(self, paths: Iterable[FieldPath]) -> Schema:
        """Return a copy for one query, in which these `counted` fields are times throughout."""
        other = self.with_types(times := {path: self.times[path] for path in paths})
        other.converted = frozenset(times)
        return other

    def with_key(self, path: FieldPath, groups: Iterable[tuple[Declared, list[str]]]) -> Schema:
        """Return a copy for one query, with the type that a struct would give to an object's key.

        `groups` has the key's values as `{"v": …}`, with the types that their records declare.
        """
        found, depth = Schema(), len(path)
        for declared, values in groups:
            own = {("v", *p[depth:]): k for p, k in declared.items() if _covers(p[:depth], path)}
            found.declare(Declaration(own), values)
            found.misfits(values)
        # The key's old type is removed first, and the object keeps the type that it has.
        other = self.with_types({path: None, (*path[:-1], _OTHER_KEYS): "JSON"})
        other = other.with_types({path: found.fields.get("v")})
        other.declared |= {(*path, *p[1:]): kind for p, kind in found.declared.items()}
        other.keys |= {path}
        return other

    def for_plain_json(self) -> Schema | None:
        """Return types such that JSON without a schema changes nothing here if it `fits` them.

        A NaN is stored as text, and declares its field DOUBLE. That lasts while the field's other
        values are numbers. The result is None if any record has declared more than that.
        """
        if not self.declared:
            return self
        if self._outlines != {b"{}"} or not all(
            kind == "DOUBLE" and ANY_KEY not in path and _at(self.fields, path) == "VARCHAR"
            for path, kind in self.declared.items()
        ):
            return None
        plain = self.with_types(self.declared)
        plain._decode = plain._decoder()
        return plain

    def key_type(self, path: FieldPath, wide: Declared) -> Any:
        """Return the `structure` of one of the `keys`. `wide` is as for `retyped`."""
        holder = _at(self.fields, path[:-1])
        known = holder[path[-1]] if isinstance(holder, dict) else "JSON"
        return structure(retyped(known, path, wide), path, self.declared)

    def time_type(self, path: FieldPath) -> str | None:
        """Return the type of time that a schema has declared for a field, if any."""
        return next((kind for each, kind in self.times.items() if _covers(each, path)), None)

    def leaves_open(self, path: FieldPath) -> bool:
        """Whether a schema has the field at `path`, or one around it, and allows it any keys."""
        return bool(path) and any(_is_open(msgspec.json.decode(e), path) for e in self._outlines)

    def is_like(self, other: Schema, names: Container[str] | None) -> bool:
        """Whether both give the same types to the fields with these lower-case names, or to all."""

        def types(schema: Schema) -> tuple[object, ...]:
            fields = {n: t for n, t in schema.fields.items() if names is None or n.lower() in names}
            used = {*fields, ANY_KEY}
            declared = (
                {p: t for p, t in each.items() if used.issuperset(p[:1])}
                for each in (schema.declared, schema.times)
            )
            return fields, *declared, names is None and len(schema.type_names) > 1

        return types(self) == types(other)

    def declare(self, declaration: Declaration, values: Sequence[Any]) -> None:
        """Record the types that the schema of `values` declares. Call this before `misfits`.

        A field keeps its declared type only as long as every value of the field declares or fits
        that type. If versions of a schema differ, the field gets the type that can hold the others.
        """
        declared = declaration.types
        for path, kind in declared.items():
            before = self.declared.get(path)
            if path in self._undeclared or before == kind:
                continue
            known = _at(self.fields, path)
            if before is not None and includes(kind, before):
                self.declared[path] = kind
            elif (
                before is not None
                and (known is not None or includes(before, kind))
                and not _holds(kind, before)
            ):
                continue
            elif _holds(kind, known):
                self.declared[path] = kind
            else:
                self._undeclared.add(path)
        if others := [
            p for p, kind in self.declared.items() if not includes(kind, declared.get(p))
        ]:
            seen = Schema()
            seen.misfits(values)
            for path in others:
                if not _holds(self.declared[path], _at(seen.fields, path)):
                    del self.declared[path]
                    self._undeclared.add(path)
        stated = (*declared.items(), *declaration.unfit)
        self.times.update(each for each in stated if each[1].startswith(_TIME_TYPES))
        self.counted = self.counted.union(declaration.counted)
        self.assumed = self.assumed.union(declaration.assumed)
        self.type_names.update(filter(None, [declaration.name]))
        if declaration.outline not in self._outlines:
            self._outlines.add(declaration.outline)
            self._add(declaration.outline, lambda known, outline, _: _outlined(known, outline))
            self._decode = self._decoder()

    def fits(self, values: Sequence[Any]) -> bool:
        """Whether each value is a JSON object that the known fields and types hold exactly."""
        try:
            deque(map(self._decode, values), maxlen=0)
        except ValueError, TypeError, RecursionError:
            return False
        return True

    def misfits(self, values: Sequence[Any]) -> list[int]:
        """Widen the types to hold `values`, and return the indexes of any non-objects."""
        if self.fits(values):
            return []
        others, widened = [], 0
        for index, value in enumerate(values):
            try:
                self._decode(value)
            except ValueError, TypeError, RecursionError:
                if not self._add(value, _widen):
                    others.append(index)
                    continue
                widened += 1
                if widened.bit_count() == 1:
                    self._decode = self._decoder()
        if widened > 1:
            self._decode = self._decoder()
        return others

    def _add(self, value: bytes, widen: Callable[[Type, object, int], Type]) -> bool:
        try:
            found = msgspec.json.decode(value)
        except ValueError, TypeError, RecursionError:
            return False
        if not isinstance(found, dict):
            return False
        for name, each in found.items():
            if name in self.fields or len(self.fields) < MAX_COLUMNS:
                self.fields[name] = widen(self.fields.get(name), each, 1)
            else:
                self.truncated = True
        return True

    def _decoder(self) -> Any:
        return msgspec.json.Decoder(_struct_check(self.fields)).decode


def includes(kind: str, other: str | None) -> bool:
    """Whether the declared type `kind` can hold every value of the declared type `other`."""
    if kind == other or (other == "DATE" and kind.startswith("TIMESTAMP")):
        return True
    wide, narrow = _DECIMAL.fullmatch(kind), _DECIMAL.fullmatch(other or "")
    if not wide or not narrow or narrow[1] == "NUMERIC":
        return False
    return wide[2] == narrow[2] or int(narrow[2]) < int(wide[2]) <= 38 - ORDINARY_WHOLE_DIGITS


def _holds(kind: str, other: Type) -> bool:
    """Whether the declared type `kind` can hold every value of the inferred type `other`."""
    if other in ("BIGINT", LARGE) and includes(kind, "DECIMAL(38,0)"):
        return True
    return other in (None, kind) or (kind, other) in (("DOUBLE", "BIGINT"), ("BIGINT", LARGE))


def _at(known: Type, path: FieldPath) -> Type:
    while isinstance(known, list):
        known = known[0]
    if path[:1] == (ANY_KEY,) and isinstance(known, dict):
        found = (kind for each in known.values() if (kind := _at(each, path[1:])))
        first = next(found, None)
        return first if all(kind == first for kind in found) else "JSON"
    return _at(known.get(path[0]), path[1:]) if path and isinstance(known, dict) else known


def _is_open(outline: Type, path: FieldPath) -> bool:
    if isinstance(outline, list):
        return _is_open(outline[0], path)
    if path and isinstance(outline, dict):
        return path[0] in outline and _is_open(outline[path[0]], path[1:])
    return outline is None


def _replaced(known: Type, path: FieldPath, kind: Type) -> Type:
    if isinstance(known, list) and (path or kind is not None):
        return [_replaced(known[0], path, kind)]
    if path and known == "JSON":
        known = {_OTHER_KEYS: "JSON"}
    if path and isinstance(known, dict):
        known[path[0]] = _replaced(known.get(path[0]), path[1:], kind)
    return known if path else kind


def _outlined(known: Type, outline: object) -> Type:
    """Add a schema's fields to `known`. The schema bounds their number, so no limit applies."""
    if outline is None or known is None:
        return cast("Type", outline) if known is None else known
    if isinstance(outline, list) and isinstance(known, list):
        return [_outlined(known[0], outline[0])]
    if not isinstance(outline, dict) or not isinstance(known, dict):
        return "JSON"
    if known and (ANY_KEY in known) != (ANY_KEY in outline):
        return known  # One is a map and the other a struct. Either can hold the values.
    return known | {name: _outlined(known.get(name), each) for name, each in outline.items()}


def _widen(known: Type, value: object, depth: int) -> Type:
    if value is None or known == "JSON":
        return known
    if isinstance(value, dict | list) and known is None:
        if depth > _MAX_DEPTH:
            return "JSON"
        known = {} if isinstance(value, dict) else [None]
    if isinstance(value, dict):
        if not isinstance(known, dict) or (ANY_KEY in value and ANY_KEY not in known):
            return "JSON"
        most = max(len(known), _MAX_NESTED_FIELDS)
        for key, each in value.items():
            name = ANY_KEY if ANY_KEY in known else key
            known[name] = _widen(known.get(name), each, depth + 1)
        return known if len(known) <= most else "JSON"
    if isinstance(value, list):
        if not isinstance(known, list):
            return "JSON"
        for each in value:
            known[0] = _widen(known[0], each, depth + 1)
        return known
    name = _SCALARS[type(value)]
    if isinstance(value, int) and value not in _EXACT_IN_A_DOUBLE:
        name = LARGE if value in _INT64 else "VARCHAR"
    if known is None or known == name:
        return name
    if not isinstance(known, str):
        return "JSON"
    return _WIDER.get(frozenset((known, name)), "VARCHAR")


def _check(known: Type) -> Any:
    """Return the msgspec type that accepts exactly the values that `known` can hold."""
    if isinstance(known, dict) and ANY_KEY in known:
        return dict.__class_getitem__((str, _optional(known[ANY_KEY])))
    if isinstance(known, dict):
        return _struct_check(known)
    if isinstance(known, list):
        return list.__class_getitem__(_optional(known[0]))
    return _CHECKS[str(known)]


def _struct_check(known: dict[str, Type]) -> Any:
    # msgspec does not support field names that need escapes. A value with such a field always fails
    # the check, and is examined in Python.
    names = [name for name in known if name.isprintable() and not {'"', "\\"} & set(name)]
    return msgspec.defstruct(
        "Value",
        [(f"f{at}", _optional(known[name]), None) for at, name in enumerate(names)],
        rename={f"f{at}": name for at, name in enumerate(names)},
        forbid_unknown_fields=True,
        gc=False,
    )


def _optional(known: Type) -> Any:
    if known is None:
        return None
    return Any if known == "JSON" else _check(known) | None


def widenings(
    known: Type, declared: Declared, path: FieldPath = ()
) -> Iterator[tuple[FieldPath, str]]:
    """Yield each path within a type, with each type that one more value could give it.

    A field that the records' schema declares is not expected to become JSON.
    """
    is_declared = path in declared or any(_covers(each[: len(path)], path) for each in declared)
    if path and known not in (None, "JSON") and not is_declared:
        yield path if isinstance(known, str) else (*path, _WHOLE), "JSON"
    if isinstance(known, dict):
        for name, each in known.items():
            yield from widenings(each, declared, (*path, name))
    elif isinstance(known, list):
        yield from widenings(known[0], declared, path)
    else:
        yield from ((path, wider) for wider, narrow in _WIDENS_TO.items() if known in narrow)


def retyped(known: Type, path: FieldPath, types: Declared) -> Type:
    """Return the type of the field at `path`, with other `types` for some of its parts."""
    if types.get((*path, _WHOLE)) == "JSON":
        return "JSON"
    if isinstance(known, dict):
        return {name: retyped(each, (*path, name), types) for name, each in known.items()}
    if isinstance(known, list):
        return [retyped(known[0], path, types)]
    return types.get(path, known)


def structure(known: Type, path: FieldPath, declared: Declared) -> Any:
    """Return the type of the column at `path`, in which declared types replace inferred ones."""
    if isinstance(known, dict):
        names = {name.lower() for name in known if name == ANY_KEY or is_column_name(name)}
        if not names or len(names) < len(known):  # a struct's field names are case-insensitive
            return "JSON"
        return {name: structure(each, (*path, name), declared) for name, each in known.items()}
    if isinstance(known, list):
        return [structure(known[0], path, declared)]
    kind = declared.get(path) or next((k for p, k in declared.items() if _covers(p, path)), None)
    # Ignore a declared type that the values contradict. A cast to it would round them, or turn them
    # into null.
    if kind is None or known == "JSON" or (kind in _AS_IN_JSON and known not in (None, kind)):
        return known or "VARCHAR"
    return kind


def is_column_name(name: str) -> bool:
    """Whether DuckDB allows the name for a column or a struct's field."""
    return bool(name) and "\0" not in name


def _covers(pattern: FieldPath, path: FieldPath) -> bool:
    return len(pattern) == len(path) and all(
        a in (ANY_KEY, b) for a, b in zip(pattern, path, strict=True)
    )

"""Checks whether one Avro schema can read the data of another, by Avro's resolution rules.

The `avro` library has such a checker too, but it does not say which field is at fault.
"""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from barnabas.registry.formats.source import LENIENT_ALLOWS, Budget, Problem

_PROMOTIONS: Final = {
    "long": ("int",),
    "float": ("int", "long"),
    "double": ("int", "long", "float"),
    "bytes": ("string",),
    "string": ("bytes",),
}
"""For each type in a reader's schema, the other types that it can read from a writer's schema."""
_NAMED: Final = ("record", "enum", "fixed")
_MAX_PROBLEMS: Final = 20
LOGICAL: Final = "barnabas.logical"
_UNITS: Final = ("date", "time-", "timestamp-", "local-timestamp-", "uuid", "big-decimal")


class Logical(NamedTuple):
    """An Avro logical type, such as `date`. The name of a decimal includes its scale."""

    name: str
    precision: int = 0
    is_from_connect: bool = False


def logical_type(node: dict[str, Any]) -> Logical | None:
    """Return the logical type of an Avro type that is given as JSON, or None.

    The specification says to ignore a logical type that is unknown or invalid.
    """
    name, precision = str(node.get("logicalType")), node.get("precision")
    if name == "decimal" and type(precision) is int:
        return Logical(
            f"decimal of scale {node.get('scale', 0)}", precision, "connect.name" in node
        )
    return Logical(name, 0, "connect.name" in node) if name.startswith(_UNITS) else None


class Resolution:
    """One comparison of a reader's schema with a writer's.

    A pair of types counts as compatible while its comparison is in progress. This ends the
    recursion for recursive types.
    """

    def __init__(self, lenient: bool) -> None:
        self._lenient = lenient
        self._known: dict[tuple[int, int], list[Problem]] = {}
        self._budget = Budget()

    def problems(self, reader: Any, writer: Any, path: str) -> list[Problem]:
        """Return the reasons why `reader` can't read data written with `writer`.

        Both are schema objects of the `avro` library.
        """
        self._budget.spend()
        pair = (id(reader), id(writer))
        if pair not in self._known:
            self._known[pair] = []
            found = list(self._compare(reader, writer, path or "the root"))
            self._known[pair] = found[:_MAX_PROBLEMS]
        return self._known[pair]

    def _compare(self, reader: Any, writer: Any, path: str) -> Iterator[Problem]:
        if not self._lenient and _matches(reader, writer):
            yield from _logical(reader, writer, path)
        if writer.type == "union":
            found = [p for branch in writer.schemas for p in self.problems(reader, branch, path)]
            if found and self._same_layout(reader, writer, set()):
                pairs = zip(reader.schemas, writer.schemas, strict=True)
                found = [p for mine, theirs in pairs for p in self.problems(mine, theirs, path)]
            yield from found
        elif reader.type == "union":
            yield from self._branch(reader, writer, path)
        elif reader.type != writer.type:
            if writer.type not in _PROMOTIONS.get(reader.type, ()):
                detail = f"the reader's {_shown(reader)} can't read the writer's {_shown(writer)}"
                yield Problem("TYPE_MISMATCH", path, detail)
        elif reader.type == "array":
            yield from self.problems(reader.items, writer.items, f"{path}[]")
        elif reader.type == "map":
            yield from self.problems(reader.values, writer.values, f"{path}{{}}")
        elif reader.type in _NAMED:
            yield from self._named(reader, writer, path)

    def _same_layout(self, reader: Any, writer: Any, seen: set[tuple[int, int]]) -> bool:
        """Whether two types have the same structure and names, apart from their namespaces.

        If they do, Java matches the branches of their unions by position.
        """
        if (id(reader), id(writer)) in seen:
            return True
        self._budget.spend()
        seen.add((id(reader), id(writer)))
        (mine, read), (theirs, written) = _layout(reader), _layout(writer)
        if mine != theirs or len(read) != len(written):
            return False
        return all(self._same_layout(*pair, seen) for pair in zip(read, written, strict=True))

    def _branch(self, union: Any, writer: Any, path: str) -> Iterator[Problem]:
        """Check the branch of the reader's union that would be used for the writer's type.

        Avro readers take the first branch that matches by type or name, even if that branch then
        can't read the data.
        """
        matching = [each for each in union.schemas if _matches(each, writer)]
        if writer.type in _NAMED:
            exact = [each for each in matching if _has_full_name(each, writer)]
            # If no full name matches, Java falls back to the short name, but only for records.
            matching = exact or [b for b in matching if (b.type, b.name) == ("record", writer.name)]
        else:
            matching.sort(key=lambda each: each.type != writer.type)
        found = self.problems(matching[0], writer, path) if matching else []
        if found or not matching:
            detail = f"no branch of the reader's union can read the writer's {_shown(writer)}"
            yield Problem("MISSING_UNION_BRANCH", path, detail)
            yield from found

    def _named(self, reader: Any, writer: Any, path: str) -> Iterator[Problem]:
        if reader.name != writer.name and not _has_full_name(reader, writer):
            detail = f"the reader's {_shown(reader)} has no alias for the writer's {_shown(writer)}"
            yield Problem("NAME_MISMATCH", path, detail)
        if reader.type == "fixed" and reader.size != writer.size:
            detail = f"the reader expects {reader.size} bytes, and the writer has {writer.size}"
            yield Problem("FIXED_SIZE_MISMATCH", path, detail)
        if reader.type == "enum" and reader.props.get("default") is None:
            missing = sorted(set(writer.symbols) - set(reader.symbols))
            if missing:
                detail = f"the reader's enum has no default, and lacks {', '.join(missing[:20])}"
                yield Problem("MISSING_ENUM_SYMBOLS", path, detail)
        if reader.type != "record":
            return
        written = writer.fields_dict
        for field in reader.fields:
            aliases = field.props.get("aliases", ())
            names = (field.name, *(aliases if _has_full_name(reader, writer) else ()))
            matches = [written[name] for name in dict.fromkeys(names) if name in written]
            place = f"{path}.{field.name}"
            if len(matches) > 1:
                detail = "its name and aliases match several of the writer's fields"
                yield Problem("AMBIGUOUS_ALIAS", place, detail)
            elif matches:
                yield from self.problems(field.type, matches[0].type, place)
            elif not field.has_default:
                detail = f"the writer has no field '{field.name}', and the reader has no default"
                if any(each in written for each in aliases):
                    detail += (
                        "; Java uses its alias only if the record has one for its old namespace"
                    )
                yield Problem("READER_FIELD_MISSING_DEFAULT_VALUE", place, detail)


def _layout(schema: Any) -> tuple[list[object], list[Any]]:
    """Return the attributes of the type itself, and the types that are nested in it."""
    fields = getattr(schema, "fields", ())
    own = [getattr(schema, name, None) for name in ("type", "name", "symbols", "size")]
    inner = [getattr(schema, name) for name in ("items", "values") if hasattr(schema, name)]
    inner += [*getattr(schema, "schemas", ()), *(each.type for each in fields)]
    return own + [each.name for each in fields], inner


def _matches(reader: Any, writer: Any) -> bool:
    return writer.type in (reader.type, *_PROMOTIONS.get(reader.type, ()))


def _has_full_name(reader: Any, writer: Any) -> bool:
    return writer.fullname in (reader.fullname, *reader.props.get("aliases", ()))


def _logical(reader: Any, writer: Any, path: str) -> Iterator[Problem]:
    """Report a change of logical type that would make the reader misread values or fail.

    Java applies the reader's logical type to the writer's raw number or bytes, without converting.
    """
    mine, theirs = reader.props.get(LOGICAL), writer.props.get(LOGICAL)
    if mine is None or (theirs is None and (mine.name, reader.type) != ("uuid", "string")):
        return
    if theirs is not None and mine.is_from_connect and theirs.is_from_connect:
        # Kafka Connect reads each record with the writer's schema, so the change is safe.
        return
    if theirs is None or mine.name != theirs.name:
        detail = (
            f"the reader has {mine.name}, and the writer {theirs.name if theirs else 'any text'}"
        )
        yield Problem("LOGICAL_TYPE_CHANGED", path, f"{detail}. {LENIENT_ALLOWS}")
    elif mine.precision < theirs.precision:
        detail = f"the reader has {mine.precision} digits, and the writer {theirs.precision}"
        yield Problem("PRECISION_DECREASED", path, f"{detail}. {LENIENT_ALLOWS}")


def _shown(schema: Any) -> str:
    named = schema.type in _NAMED
    return f"{schema.type} {schema.fullname.lstrip('.')}" if named else str(schema.type)

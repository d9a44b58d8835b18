"""The differences from a release that we mean. Each names its row in the changelog's upgrade table.

Keep each as narrow as its row: a wide pattern would hide the next regression.
"""

from tests.compare.differences import Decision


def _under(*names):
    return tuple(f"{each}/*" for each in names)


def _filters(*names):
    return tuple(f"{each}/*/filter *" for each in names)


_RESOLVED = _under(
    *("avro/added with a default", "avro/removed, and back as text", "avro/renamed with an alias"),
    *("avro/long to timestamp/F", "avro/date to timestamp", "protobuf/added", "protobuf/renamed"),
    *("protobuf/symbol renamed", "protobuf/number reused for another type"),
    *("captured */column added", "captured */column added with a default"),
    "captured protobuf/column renamed",
)
_WIDENED = (
    *("*/int to long to double", "*/long to float", "*/integer to number", "*/text to object"),
    *("*/more decimal places", "*/int to decimal", "captured */date to timestamp"),
)
_TYPED_FILTERS = _filters(
    *("*/unchanged time*", "*/unchanged code in text", "*/* to timestamp", "*/millis to micros"),
    *("captured */last column dropped", "captured */more decimal places"),
    *("captured */int to decimal", "captured envelope/*decimal*"),
    *("captured json schema/*decimal*", "captured protobuf/*decimal*"),
)
_MESSAGES = "a test or an alert that matches a message"
_SCHEMAS = "SQL on a topic whose schema has changed"

DECISIONS = [
    Decision("0.5.0", _SCHEMAS, _RESOLVED),
    Decision("0.5.0", _SCHEMAS, tuple(f"{each}/*/oldest*" for each in _WIDENED), ": result"),
    Decision(
        "0.5.0",
        "`Avro` with a schema that differs from the writer's",
        tuple(f"avro/{each}/consumer *" for each in ("long to *", "text to uuid")),
        ": result",
    ),
    Decision("0.5.0", "`!=` in the console's filter", ("conditions/filter/*",), "!=|<>"),
    Decision(
        "0.5.0",
        "other conditions in the console's filter",
        (*_TYPED_FILTERS, "conditions/filter/*"),
        ": result",
    ),
    Decision("0.5.0", "a number against a text column in SQL", ("conditions/sql/*price*",)),
    Decision(
        "0.5.0",
        "a connection in a context variable",
        ("variable with a */a failed job has left a row",),
        "new: false",
    ),
    Decision(
        "0.5.0",
        "the offsets of a sink that has failed",
        ("bad records/*/stop/committed",),
        "old: 0",
    ),
    Decision(
        "0.5.0",
        "a folder that you put back after a purge",
        ("files/a folder is put back after a purge/new folders",),
    ),
    Decision("0.5.0", _MESSAGES, ("consumer/with defaults",), "new: group .* starts at the end"),
    Decision("0.5.0", _MESSAGES, ("*",), "old: SqlError.*\n  new: SqlError.* write `try_cast"),
    Decision("0.5.0", _MESSAGES, ("generated types/*",), "new: .* and it holds both"),
    Decision("0.5.0", _MESSAGES, ("worker",), "old: .* was renamed, retyped"),
]

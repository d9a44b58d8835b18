"""The built-in transforms and predicates. Their modules are imported when they are first used.

`base` has the classes that they extend. `fields`, `casts` and `routing` have Kafka's transforms and
predicates. `debezium`, `logical_tables` and `outbox` have Debezium's transforms.
"""

from barnabas.connect.plugin import Plugin

_KAFKA = "org.apache.kafka.connect.transforms"
_CASTS = "barnabas.connect.transforms.casts"
_FIELDS = "barnabas.connect.transforms.fields"
_ROUTING = "barnabas.connect.transforms.routing"
_KEY_OR_VALUE = {
    "Cast": _CASTS,
    "ExtractField": _FIELDS,
    "Flatten": _FIELDS,
    "HeaderFrom": _FIELDS,
    "HoistField": _FIELDS,
    "InsertField": _FIELDS,
    "MaskField": _FIELDS,
    "ReplaceField": _FIELDS,
    "SetSchemaMetadata": _FIELDS,
    "TimestampConverter": _CASTS,
}
_WHOLE = {
    "DropHeaders": _ROUTING,
    "Filter": _ROUTING,
    "InsertHeader": _ROUTING,
    "RegexRouter": _ROUTING,
    "TimestampRouter": _ROUTING,
    "ValueToKey": _FIELDS,
}
_DEBEZIUM = {
    "ByLogicalTableRouter": "barnabas.connect.transforms.logical_tables",
    "ExtractNewRecordState": "barnabas.connect.transforms.debezium",
    "outbox.EventRouter": "barnabas.connect.transforms.outbox",
}

BUILT_IN = (
    *(
        Plugin(
            "transformation", f"{_KAFKA}.{name}${side}", module, name + side.replace("Value", "")
        )
        for name, module in _KEY_OR_VALUE.items()
        for side in ("Key", "Value")
    ),
    *(Plugin("transformation", f"{_KAFKA}.{name}", where, name) for name, where in _WHOLE.items()),
    *(
        Plugin(
            "transformation",
            f"io.debezium.transforms.{name}",
            module,
            name.removeprefix("outbox."),
            ["io.debezium.transforms.UnwrapFromEnvelope"] if name.startswith("Extract") else [],
        )
        for name, module in _DEBEZIUM.items()
    ),
    *(
        Plugin("predicate", f"{_KAFKA}.predicates.{name}", _ROUTING, name)
        for name in ("HasHeaderKey", "RecordIsTombstone", "TopicNameMatches")
    ),
)

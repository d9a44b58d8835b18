"""SQL, the console's filter and consumers, on topics whose schemas change.

Every seed has every change of `schema_changes.py` in each format that has schemas. It decides which
fields share a topic, in which version each changes, and their values.
"""

import json
from contextlib import suppress
from decimal import Decimal
from functools import partial
from itertools import count
from typing import NamedTuple
from unittest.mock import Mock

from google.protobuf import message_factory

from barnabas.serialization import Avro, Context, Protobuf, RegistryClient, Schema, header
from barnabas.sync import Producer
from tests.compare.scenarios import objects, oracles, readers, schema_changes
from tests.compare.scenarios.querying import asking
from tests.compare.scenarios.versions import FORMATS, Version, avro, named, protobuf_version
from tests.console import generated_filters
from tests.sql import generated_topics

VERSIONS, FIELDS_PER_TOPIC, PAGE = 3, 4, 20
START_MS = 1_767_225_600_000


def history(chance, change):
    """The field's form in each version."""
    steps = sorted(chance.sample(range(1, VERSIONS), len(change.forms) - 1))
    return [change.forms[sum(step <= n for step in steps)] for n in range(VERSIONS)]


class Written(NamedTuple):
    version: Version
    value: dict
    data: bytes


def write(asker, producer, topic, form, changes):
    """Write each version's records, among them each value of each field."""
    chance, written = asker.chance, []
    histories = [history(chance, change) for change in changes]
    for number in range(VERSIONS):
        fields = {at: each[number] for at, each in enumerate(histories) if each[number]}
        version = form(asker.registry, topic, {at: each[0] for at, each in fields.items()})
        pools = [
            [named(v, at) if isinstance(v, str) else v for v in chance.sample(values, len(values))]
            for at, (_, values) in fields.items()
        ]
        for n in range(5):
            value = {k: pool[n % len(pool)] for k, pool in zip(version.names, pools, strict=True)}
            written.append(Written(version, value, version.encode(value)))
    for n, each in enumerate(written):
        producer.send(topic, each.data, timestamp_ms=START_MS + n)
    producer.flush()
    return written


def values_of(written, field):
    """A field's value in each record. None unless all versions have it, since defaults may apply."""
    name, *path = field.split(".")
    if not all(name in each.value for each in written):
        return None
    values = [each.value[name] for each in written]
    for key in path:
        values = [each.get(key) if isinstance(each, dict) else None for each in values]
    return values


def _is_kept(change, way):
    """The changes between text and decimals are each other's reverse."""
    return way != "new records" or change in ("text to decimal", "decimal to text")


def _as_type(kind, value):
    """A written value in the reader's type."""
    match kind:
        case "float" | "double":
            return float(value)
        case "string":
            return str(value)
        case {"logicalType": "decimal"} if isinstance(value, str):
            return Decimal(value)
        case {"symbols": symbols, "default": default} if value not in symbols:
            return default
    return value


def consume_avro(asker, name, topic, change):
    """What a consumer with the field's last form gets for its first, and the reverse.

    It then writes what it has read with its own schema, as a step of Streams would. The first
    consumer runs before that schema is registered.
    """
    first, *_, last = filter(None, schema_changes.AVRO[change].forms * 2)
    ways = {
        "old records, unregistered": (first, last),
        "new records": (last, first),
        "old records": (first, last),
    }
    for way, (writer, reader) in ways.items():
        (field,), encode, _ = avro(asker.registry, topic, {0: writer[0]})
        text = named(json.dumps({"type": "record", "name": "Row", "fields": [reader[0]]}), 0)
        serde, context, found = Avro(asker.registry, text), Context(topic, "value"), []
        values = [{field: each} for each in writer[1]]
        with asker.seen.attempt(place := f"{name}/consumer of {way}"):
            found = [serde.deserialize(encode(each), context) for each in values]
            if change in schema_changes.KEPT_BY_CONSUMERS and _is_kept(change, way):
                right = [{field: _as_type(reader[0]["type"], each)} for each in writer[1]]
                asker.seen.checked(place, found, right=right)
            else:
                asker.seen.result(place, found)
        if found and way != "old records, unregistered":
            with asker.seen.attempt(place := f"{place}/written back"):
                copies = (serde.serialize(each, Context("copies", "value")) for each in found)
                asker.seen.result(place, [each[5:] for each in copies])


def consume_protobuf(asker, name, topic, kind, records):
    """No field of these schemas takes another's number, so plain Protobuf reads them right."""
    read, context = Protobuf(asker.registry, kind).deserialize, Context(topic, "value")
    with asker.seen.attempt(name):
        found = [read(data, context).SerializeToString(deterministic=True) for data in records]
        right = [
            kind.FromString(data[6:]).SerializeToString(deterministic=True) for data in records
        ]
        asker.seen.checked(name, found, right=right)


def ask_about(asker, label, change, topic, place, written):
    name, probes = f"{label}/{change}", FORMATS[label].changes[change].probes
    for field, text in probes.items():
        own, literal = named(field, place), named(text, place)
        values = None if change == "bytes to text" else values_of(written, own)
        is_kept = change not in schema_changes.CONVERTED
        if change in schema_changes.NUMBER_TO_TIME:
            values, is_kept = oracles.as_times(values), True
        asker.probe(f"{name}/{field}", topic, own, literal, values, is_kept=is_kept)
    if change in schema_changes.NUMBER_TO_TIME:
        since = f"select count(*) from {topic} where f{place} >= '2026-01-01'"
        asker.sql(f"{name}/F/all are of 2026", since, written=[len(written)])
    if any("." in field for field in probes):
        missing = f"select _offset from {topic} where f{place}['coupon'] is null order by 1"
        asker.sql(f"missing key/{name}", missing, written=list(range(len(written))))


def changed_fields(asker, producer, formats):
    numbers = count()
    for label in formats:
        form, table = FORMATS[label]
        order = asker.chance.sample(sorted(table), len(table))
        if label == "plain json":  # Without their schemas, many changes give the same records.
            order = asker.chance.some(order, 2 * FIELDS_PER_TOPIC)
        for first in range(0, len(order), FIELDS_PER_TOPIC):
            topic, chosen = f"t{next(numbers)}", order[first : first + FIELDS_PER_TOPIC]
            asker.node.create(topic)
            written = write(asker, producer, topic, form, [table[each] for each in chosen])
            newest, *_, oldest = asker.browse(name := f"{label}/page/{', '.join(chosen)}", topic)
            for side, record, at in (("oldest", oldest, 0), ("newest", newest, -1)):
                shown = record["value"]
                with suppress(ValueError):  # The order of a Protobuf map's keys is left to chance.
                    shown["text"] = json.loads(shown["text"])
                asker.seen.result(f"{name}/{side} as shown", [shown["format"], shown["text"]])
                if kind := written[at].version.kind:
                    records = [each.data for each in written[::2]]
                    consume_protobuf(asker, f"{name}/{side} consumer", topic, kind, records)
            for place, change in enumerate(chosen):
                ask_about(asker, label, change, topic, place, written)
                if form is avro and len(table[change].forms) > 1:
                    consume_avro(asker, f"{label}/{change}", f"{topic}-{place}", change)


def legal_changes(asker, producer):
    """Protobuf's own ways to replace a field, for consumers of either version and for SQL."""
    topics = [f"legal{number}" for number in range(len(schema_changes.LEGAL_PROTOBUF))]
    asker.node.create(*topics)
    for topic, (label, versions) in zip(topics, schema_changes.LEGAL_PROTOBUF.items(), strict=True):
        made = [protobuf_version(asker.registry, topic, body) for body, _ in versions]
        records = [encode(value) for (_, encode), (_, value) in zip(made, versions, strict=True)]
        for way, data, (kind, _) in zip(("old", "new"), records, made[::-1], strict=True):
            consume_protobuf(asker, f"legal/{label}/consumer of {way} records", topic, kind, [data])
            producer.send(topic, data).result()
        fields = f"select columns('^[^_]|^_offset$') from {topic} order by _offset"
        asker.sql(f"legal/{label}/fields", fields)


def another_type(asker):
    text = 'syntax = "proto3"; message Order { int64 id = 1; } message Refund { int64 of = 1; }'
    number = asker.registry.register("sales-value", Schema(text, "PROTOBUF"))
    order = generated_topics.protobuf_file(asker.registry, number).message_types_by_name["Order"]
    serde = Protobuf(asker.registry, message_factory.GetMessageClass(order))
    try:
        found = serde.deserialize(header(number) + b"\2\2\x08\7", Context("sales", "value")).id
    except ValueError:
        found = "refused"
    asker.seen.checked("protobuf of another type", found, right="refused")


def without_a_registry(asker):
    kind, encode = protobuf_version(asker.registry, "unasked", "string name = 1;")
    refused = RegistryClient(f"{asker.node.urls['registry']}/nowhere", retries=0)
    for label, registry in {"None": None, "a mock": Mock(), "a wrong URL": refused}.items():
        with asker.seen.attempt(name := f"protobuf without a registry/{label}"):
            read = Protobuf(registry, kind).deserialize
            asker.seen.result(name, read(encode({"name": "tea"}), Context("t", "value")).name)


GENERATED = (
    "select columns('^[^_]')::text, typeof(columns('^[^_]')) from {} order by _offset",
    "select _key::text, try_cast(_value as json)->'a', length(_value) from {} order by _offset",
)


def generated_types(asker):
    """Deeply nested types, extreme values and damaged records."""
    for label, writers in generated_topics.WRITERS.items():
        asker.node.create(label)
        made = writers(asker.chance, asker.registry)
        generated_topics.fill(asker.node.address, label, asker.chance, made)
        for number, text in enumerate(GENERATED):
            asker.sql(f"generated types/{label}/{number}", text.format(label), keep_unparsed=True)


DIGITS_BOTH_WAYS = ("price = '9' or price > 12", "price > '12' and n > 9")
"""The generator has none of these, because SQL and the filter may answer them differently."""


def conditions(asker, producer):
    asker.node.create("objects")
    for each in (sent := generated_filters.objects(asker.chance)):
        producer.send("objects", json.dumps(each).encode())
    producer.flush()
    drawn = dict(
        generated_filters.condition(asker.chance)
        for _ in range(60 if asker.chance.thorough else 15)
    )
    drawn |= {text: text for text in DIGITS_BOTH_WAYS}
    for text, sql in drawn.items():
        name = text.replace("/", "|")
        plain = oracles.by_price(sql, sent)
        asker.browse(f"conditions/filter/{name}", "objects", where=text)
        query = f"select _offset from objects where {sql} order by 1"
        asker.sql(f"conditions/sql/{name}", query, plain=plain)


def _right_page(matching, late, found):
    """Records come newest first. Those with a `late` clock only keep their order in the partition."""
    places = {f"{n % 3}:{n // 3}": n for n in sorted(matching, reverse=True)}
    numbers, whole = [places.get(each, -1) for each in found], list(places.values())
    parts = [set(whole) - late, *({n for n in whole if n % 3 == at} for at in range(3))]

    def is_in_order(part):
        listed = [n for n in numbers if n in part]
        return listed == [n for n in whole if n in part][: len(listed)]

    is_right = len(found) == min(PAGE, len(whole)) and -1 not in numbers
    return found if is_right and all(map(is_in_order, parts)) else list(places)[:PAGE]


def pages(asker, producer):
    """The first page of a topic, when a few producers' clocks are far behind."""
    asker.node.create("clocks", partitions=3)
    minutes = [n - 60 * asker.chance.choice([*[0] * 9, 1, 24 * 400]) for n in range(90)]
    for n, minute in enumerate(minutes):
        place = {"partition": n % 3, "timestamp_ms": START_MS + minute * 60_000}
        producer.send("clocks", b'{"n": %d}' % n, key=b"k%d" % n, **place)
    producer.flush()
    late = {n for n, minute in enumerate(minutes) if minute != n}
    requests = {
        "newest": ({}, range(90)),
        "of one partition": ({"partition": 1}, range(1, 90, 3)),
        "from a time": ({"from": "2026-01-01 00:30"}, None),
        "until a time": ({"until": "2026-01-01 01:00"}, [n for n in range(90) if minutes[n] < 60]),
        "last records": ({"from": "-5"}, None),
        "search": ({"search": "k1"}, [1, *range(10, 20)]),
        "filter": ({"where": "n > 40"}, range(41, 90)),
    }
    for name, (request, matching) in requests.items():
        right = matching and partial(_right_page, matching, late)
        asker.browse(f"pages/{name}", "clocks", limit=PAGE, right=right, **request)
    bound = "_timestamp >= '2026-01-01 00:30:00'"
    asker.sql("pages/sql with a bound", f"select n from clocks where {bound} order by 1")


def binary(seen, chance):
    with asking(seen, chance) as asker, Producer(**asker.node.client) as producer:
        changed_fields(asker, producer, ["avro", "protobuf"])
        generated_types(asker)
        legal_changes(asker, producer)
        without_a_registry(asker)
        another_type(asker)
        readers.costs(asker)


def text(seen, chance):
    with asking(seen, chance) as asker, Producer(**asker.node.client) as producer:
        changed_fields(asker, producer, ["json schema", "plain json"])
        objects.free_objects(asker, producer)
        conditions(asker, producer)
        pages(asker, producer)

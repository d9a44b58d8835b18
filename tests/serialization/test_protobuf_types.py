"""`Protobuf` reads no record as another type, and the check costs one request for each schema."""

import gc
import weakref

import pytest
from google.protobuf import message_factory

from barnabas.serialization import (
    Context,
    Protobuf,
    RegistryClient,
    RegistryUnavailable,
    Schema,
    header,
)
from tests.compare.scenarios.readers import counting
from tests.serialization.registry import unchecked_registry
from tests.sql.generated_topics import protobuf_file

CONTEXT = Context("t", "value")
ORDER, REFUND = (f"message {name} {{ int64 id = 1; }}" for name in ("Order", "Refund"))


@pytest.fixture(scope="module")
def url():
    with unchecked_registry() as running:
        yield running.url


@pytest.fixture
def registry(url):
    return RegistryClient(url)


def class_of(registry, text, name, subject="t-value"):
    number = registry.register(subject, Schema(f'syntax = "proto3"; {text}', "PROTOBUF"))
    pool = protobuf_file(registry, number).pool
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def record(registry, text, name):
    kind = class_of(registry, text, name)
    return Protobuf(registry, kind).serialize(kind(id=7), CONTEXT)


@pytest.mark.parametrize(
    ("written", "name", "read"),
    [
        (ORDER + REFUND, "Refund", ORDER + REFUND),
        (REFUND + ORDER, "Refund", ORDER),
        (REFUND, "Refund", ORDER + REFUND),
        ("message Refund { int64 id = 1; string reason = 2; }", "Refund", ORDER),
        (f"message Order {{ {REFUND} int64 id = 1; }}", "Order.Refund", ORDER),
    ],
)
def test_another_type_is_refused(registry, written, name, read):
    serde = Protobuf(registry, kind := class_of(registry, read, "Order"))
    data = record(registry, written, name)
    cut = len(data) - 2
    in_header = Context("t", "value", [("__value_schema_id", data[:cut])])
    for given in ((data, CONTEXT), (data[cut:], in_header)):
        with pytest.raises(ValueError, match=rf"is a {name} of schema \d+, not a Order"):
            serde.deserialize(*given)
    assert Protobuf(None, kind).deserialize(data, CONTEXT).id == 7


@pytest.mark.parametrize(
    ("written", "name"),
    [
        (REFUND + ORDER, "Order"),
        (f"package other; {ORDER}", "other.Order"),
        ("message Purchase { int64 id = 1; }", "Purchase"),
        ("message ConnectDefault1 { int64 id = 1; string note = 2; }", "ConnectDefault1"),
    ],
)
def test_the_same_type_is_read_under_another_name_or_place(registry, written, name):
    serde = Protobuf(registry, class_of(registry, ORDER, "Order"))
    assert serde.deserialize(record(registry, written, name), CONTEXT).id == 7


@pytest.mark.parametrize("normalize", [False, True])
@pytest.mark.parametrize("step", [1, -1])
def test_a_nested_message_is_found_next_to_a_map(registry, step, normalize):
    parts = ["map<string, int32> by = 1;", REFUND, "map<string, int32> at = 2;", ORDER][::step]
    for name in ("Order", "Refund"):
        kind = class_of(registry, f"message Outer {{ {' '.join(parts)} }}", f"Outer.{name}")
        serde = Protobuf(registry, kind, normalize_schemas=normalize)
        assert serde.deserialize(serde.serialize(kind(id=7), CONTEXT), CONTEXT).id == 7


def test_a_record_of_another_format_is_refused(registry):
    data = header(registry.register("a-value", Schema('"long"', "AVRO"))) + b"\0"
    with pytest.raises(ValueError, match="of type AVRO, not PROTOBUF"):
        Protobuf(registry, class_of(registry, ORDER, "Order")).deserialize(data, CONTEXT)


def test_a_record_names_its_place_in_the_latest_version(registry):
    kind = class_of(registry, ORDER + REFUND, "Order", "latest-value")
    class_of(registry, REFUND + ORDER, "Order", "latest-value")
    serde, context = Protobuf(registry, kind, use_latest_version=True), Context("latest", "value")
    assert serde.deserialize(serde.serialize(kind(id=7), context), context).id == 7


def test_while_the_registry_is_down_no_record_of_an_unseen_schema_is_read():
    with unchecked_registry() as gone:
        registry = RegistryClient(gone.url, retries=0)
        order, refund = (record(registry, ORDER + REFUND, each) for each in ("Order", "Refund"))
        kind = class_of(registry, ORDER + REFUND, "Order")
    serde = Protobuf(RegistryClient(gone.url, retries=0), kind)
    for data in (order, refund):
        with pytest.raises(RegistryUnavailable):
            serde.deserialize(data, CONTEXT)


def test_all_clients_classes_and_topics_share_one_request(url, registry):
    names, clients = ("Order", "Refund"), weakref.WeakSet()
    records = {
        class_of(registry, ORDER + REFUND, n): record(registry, ORDER + REFUND, n) for n in names
    }
    with counting(url) as (proxy, paths):
        for number in range(5):
            for kind, data in records.items():
                clients.add(client := RegistryClient(proxy))
                assert (
                    Protobuf(client, kind).deserialize(data, Context(f"t{number}", "value")).id == 7
                )
    del client
    gc.collect()
    assert (len(paths), len(clients)) == (1, 0)

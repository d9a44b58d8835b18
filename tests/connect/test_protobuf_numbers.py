"""The Protobuf converter keeps each field's number, and keeps null."""

from itertools import count, product
from random import Random

import pytest
from google.protobuf import message_factory

from barnabas.connect import DataError, Schema
from barnabas.connect.config import parsed
from barnabas.connect.converters.protobuf import ProtobufConverter
from barnabas.registry.server import RegistryThread
from barnabas.serialization import RegistryClient, schema_id_of
from barnabas.serialization.registry import schemas
from tests.connect.workers import unique
from tests.registry.calls import Calls
from tests.sql.generated_topics import protobuf_file

TEXT = Schema.STRING.as_optional()


@pytest.fixture(scope="module")
def url():
    with RegistryThread() as running:
        yield running.url


def converter(url, form="java", *, lossy=False, part="value", **more):
    """With `lossy`, the config sets the form itself. Otherwise a class name has chosen it."""
    raw = {key.replace("_", "."): str(value) for key, value in more.items()}
    raw |= {"schema.registry.url": url, "output.form": form}
    settings = [each.in_form(form, lossy=lossy) for each in ProtobufConverter.settings]
    return ProtobufConverter(parsed(settings, raw), part)


def class_of(url, data):
    [message] = protobuf_file(
        RegistryClient(url), schema_id_of(data)
    ).message_types_by_name.values()
    return message_factory.GetMessageClass(message)


def numbers(url, data):
    return {each.name: each.number for each in class_of(url, data).DESCRIPTOR.fields}


def write(url, topic, names, **more):
    schema = Schema.struct(dict.fromkeys(names, TEXT), name="Row")
    return converter(url, **more).encode(topic, schema, {name: name for name in names})


def by_position(url, topic, names):
    """Register a version as Confluent's converter does."""
    fields = " ".join(f"string {name} = {number};" for number, name in enumerate(names, 1))
    text = f'syntax = "proto3"; message Row {{ {fields} }}'
    return RegistryClient(url).register(f"{topic}-value", schemas.Schema(text, "PROTOBUF"))


def altered(random, columns, new):
    columns = random.sample(columns, len(columns)) if random.random() < 0.2 else list(columns)
    if len(columns) > 1 and random.random() < 0.6:
        columns.remove(random.choice(columns))
    if (name := random.choice([next(new), "a", "b"])) not in columns:
        columns.insert(random.randint(0, len(columns)), name)
    return columns


@pytest.mark.parametrize("form", ["java", "barnabas"])
@pytest.mark.parametrize("history", range(3))
def test_the_library_reads_each_column_with_the_class_of_any_version(url, form, history):
    random, new, topic = Random(history), (f"c{n}" for n in count()), unique("t")
    columns, written = list("abc"), []
    for _ in range(5):
        fields, value = dict.fromkeys(columns, TEXT), {name: name for name in columns}
        row, item = (Schema.struct(fields, name=name, optional=True) for name in ("Value", "Item"))
        rows = {"before": row, "after": row, "by": Schema.map(Schema.STRING, item)}
        given = value | {"before": value, "after": value, "by": {"k": value}}
        # Each version has a new converter, as after a restart.
        data = converter(url, form).encode(topic, Schema.struct(fields | rows, name="Row"), given)
        written.append((columns, data, class_of(url, data)))
        columns = altered(random, columns, new)
    for (theirs, data, _), (ours, _, kind) in product(written, repeat=2):
        found = kind.FromString(data[6:])
        for message in (found, found.before, found.after, found.by["k"]):
            assert [getattr(message, n) for n in ours] == [n * (n in theirs) for n in ours]


def test_numbers_go_on_from_versions_that_were_numbered_by_position(url):
    for names in ("abcd", "acd", "ac"):
        by_position(url, "moved", names)
    Calls(url)("DELETE /subjects/moved-value/versions/1")
    assert numbers(url, write(url, "moved", "abc")) == {"a": 1, "b": 5, "c": 2}


def test_an_earlier_schema_gets_its_id_again(url):
    ids = [schema_id_of(write(url, "again", names)) for names in ("abc", "ac", "abc", "ac")]
    assert ids[:2] == ids[2:]


def test_a_dropped_name_that_has_another_type_is_a_new_field(url):
    for names in ("ab", "a"):
        write(url, "back", names)
    schema = Schema.struct({"a": TEXT, "b": Schema.INT32}, name="Row")
    assert numbers(url, converter(url).encode("back", schema, {"b": 1})) == {"a": 1, "b": 3}


def test_null_is_kept_unless_a_setting_asks_for_zero(url):
    schema, topic = Schema.struct({"a": TEXT}, name="Row"), unique("t")
    for more, expected in [
        ({"optional_for_nullables": False}, ""),
        ({"lossy": True}, ""),
        ({}, None),
    ]:
        data = converter(url, **more).encode(topic, schema, {"a": None})
        assert converter(url).decode(topic, data)[1] == {"a": expected}


@pytest.mark.parametrize("more", [{"auto_register_schemas": False}, {"use_latest_version": True}])
def test_a_registered_schema_without_optional_is_used_until_a_null_comes(url, more):
    topic = unique("t")
    ids = [by_position(url, topic, names) for names in ("ab", "b")]
    assert schema_id_of(write(url, topic, "b", **more)) == ids[1]
    schema = Schema.struct({"b": TEXT}, name="Row")
    with pytest.raises(DataError, match=r"field 'b'.*optional\.for\.nullables=false"):
        converter(url, **more).encode(topic, schema, {"b": None})
    assert converter(url, **more, optional_for_nullables=False).encode(topic, schema, {"b": None})


def test_a_key_that_was_written_without_optional_keeps_its_bytes(url):
    topic, schema = unique("t"), Schema.struct({"a": TEXT}, name="Row")
    earlier = write(url, topic, "a", part="key", optional_for_nullables=False)
    assert write(url, topic, "a", part="key") == earlier
    with pytest.raises(DataError, match=r"optional\.for\.nullables"):
        converter(url, part="key").encode(topic, schema, {"a": None})
    assert write(url, topic, "a", part="key", optional_for_nullables=True) != earlier
    data = converter(url, part="key").encode(new := unique("t"), schema, {"a": None})
    assert converter(url, part="key").decode(new, data)[1] == {"a": None}


def test_two_tasks_that_add_a_field_at_once_give_it_different_numbers(url, monkeypatch):
    topic, register, others = unique("t"), RegistryClient.register, []
    write(url, topic, "a")

    def overtaken(*arguments, **options):
        monkeypatch.undo()
        others.append(write(url, topic, "ax"))
        return register(*arguments, **options)

    monkeypatch.setattr(RegistryClient, "register", overtaken)
    assert numbers(url, write(url, topic, "ay")) == {"a": 1, "y": 3}
    assert numbers(url, others[0]) == {"a": 1, "x": 2}

"""The file of `barnabas apply` means what was typed, or is refused with its line."""

import pytest

from barnabas.operations.apply import document
from barnabas.operations.apply.application import read_application
from barnabas.operations.exits import Exit, Failure
from barnabas.server.config.dynamic import key_of

BOMB = "x-0: &a0 {}\n" + "".join(
    f"x-{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(60)
)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_scalars_stay_text_and_anchors_merge(tmp_path, encoding):
    words = ["no", "010", "1e3", "1.10", "0x1F", "2024-01-01", "1_000"]
    text = "---\nx-base: &base {partitions: 010, replication-factor: 3}\ntopics:\n"
    text += "".join(
        f"  {w}: {{replication-factor: 1, <<: *base, configs: {{a: {w}, b: 1:30, c: ~, d: 'null'}}}}\n"
        for w in words
    )
    text += "users: {007: {password: {file: secret}}}\n"
    (tmp_path / "file").write_text(text, encoding, newline="\r\n")
    (tmp_path / "secret").write_text(" é \n", encoding, newline="\r\n")
    spec = read_application(str(tmp_path / "file"), key_of).spec
    assert spec.topics == dict.fromkeys(words, (10, 1))
    assert [*spec.configs.values()] == [
        {"a": w, "b": "1:30", "c": None, "d": "null"} for w in words
    ]
    assert spec.users["007"].password == " é "


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("# nothing", "is empty"),
        ("topics:\n  a: {}\n  'a': {}", "line 3: a is given twice"),
        ("topics: {}\n---\nusers: {}", "line 3: a second document"),
        ("topic:\n  a: {}", "line 1: unknown key topic. Did you mean topics?"),
        ("topics: [a]", "name: value"),
        ("topics:\n\ta: {}", "has tabs"),
        ("topics:\n  a:\xa0{partitions: 1, configs: {}}", "no-break"),
        ("topics: {a b: {}}", "a topic's name"),
        ("topics: {a: {partitions: 1e3}}", "whole number"),
        ("topics: {a: {partitions: 0}}", "whole number"),
        ("topics: {a: {configs: {cleanup.policy: compact,delete}}}", "[a, b] for a list"),
        ("topics: {a: {configs: {retention.ms: }}}", "has no value"),
        ("brokers: {all: {}}", "by its id"),
        ("brokers: {1: {configs: {ssl.key.password=hunter}}}", "a colon and a space"),
        ("users: {a: hunter}", "name: value"),
        ("users: {a:hunter}", "a colon and a space"),
        ("users: {a: {password: hunter}}", "{env: VARIABLE}"),
        ("users: {a: {password: *hunter}}", "undefined alias"),
        ("users: {a: {password: {env: hunter}}}", "empty or missing"),
        ("users: {a: {password: {env: NOT_SET}}}", "NOT_SET is empty or missing"),
        ("users: {a: {password: {file: absent}}}", "Cannot read"),
        ("users: {a: {mechanisms: PLAIN}}", "SCRAM-SHA-256"),
        ("users: !!python/object/apply:print [hunter]", "tags"),
        ('users: {"\\ud800": {}}', "UTF-8"),
        ('users: {"\\UFFFFFFFF": {}}', "character"),
        ("acls: [{user: a, topic: *, role: consumer}]", "quotes"),
        ("acls: [{user: a, topic: t}]", "give the operations"),
        ("acls: [{user: a, topic: t, operations: eat}]", "unknown operation"),
        ("acls: [{user: a, topic: t, role: consumer, deny: maybe}]", "true or false"),
        ("acls: [{user: a, topic: t, role: consumer, host: }]", "a value is missing"),
        ("quotas: [{user: a, producer_byte_rate: 1MB}]", "a number above 0"),
        ("quotas: [&q {user: a, producer_byte_rate: 1}, *q]", "given twice"),
        ("topics: &a {<<: *a}", "contains itself"),
        pytest.param("[" * 100_000, "nested too deeply", id="deep"),
        pytest.param(f"{BOMB}topics: *a60", "too many values", id="aliases"),
    ],
)
def test_a_mistake_is_named_without_quoting_secrets(tmp_path, monkeypatch, text, expected):
    monkeypatch.setattr(document, "MAX_VALUES", 10_000)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").write_text(text)
    with pytest.raises(Failure) as raised:
        read_application("file", key_of)
    assert raised.value.code == Exit.USAGE
    assert expected in str(raised.value)
    assert "hunter" not in str(raised.value)

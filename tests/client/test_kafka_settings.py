"""Every setting of Kafka's own clients is known: it works, asks for nothing here, or is refused with
a reason. `kafka_settings.txt` is what Kafka's jars say (tests/server/config/test_configs_truth.py)."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from barnabas.client import unsupported_configs
from barnabas.client.admin.settings import admin_settings
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.producer.settings import producer_settings

LIST = Path(__file__).with_name("kafka_settings.txt")
KINDS: dict[
    str, tuple[Callable[[dict[str, object], dict[str, object]], Any], unsupported_configs.Elsewhere]
]
KINDS = {
    "admin": (admin_settings, unsupported_configs.ADMIN),
    "consumer": (consumer_settings, unsupported_configs.CONSUMER),
    "producer": (producer_settings, unsupported_configs.PRODUCER),
}


def names(kind: str) -> set[str]:
    """Of Kafka's settings of a client."""
    pairs = (line.split() for line in LIST.read_text(encoding="utf-8").splitlines())
    return {name for of, name in pairs if of == kind}


@pytest.mark.parametrize("kind", KINDS)
def test_every_name_of_kafkas_clients_is_known(kind: str) -> None:
    take, beside = KINDS[kind]
    unknown = []
    for name in names(kind) - {"bootstrap.servers"}:
        try:
            take({name: "?"}, {})
        except ValueError as error:
            if str(error).startswith("unknown"):
                unknown.append(name)
    assert not unknown
    assert set(beside) - names(kind) <= {"acks", "session.timeout.ms"}  # in providers' files


@pytest.mark.parametrize("kind", KINDS)
def test_settings_without_effect_are_accepted_and_change_nothing(kind: str) -> None:
    take, beside = KINDS[kind]
    needless: dict[str, object] = {
        name: "x" if only is None else (*only.values, "")[0] for name, only in beside.items()
    }
    assert needless["ssl.provider"] == "x"
    assert take(needless, {}) == take({}, {})
    assert take({}, {name.replace(".", "_"): value for name, value in needless.items()}) == take(
        {}, {}
    )


@pytest.mark.parametrize(
    ("kind", "name", "value", "told"),
    [
        ("producer", "sasl.oauthbearer.assertion.file", "f", "get the token in oauth_cb"),
        ("producer", "partitioner.class", "com.example.Mine", "choose one by"),
        ("producer", "interceptor.classes", ["com.example.Mine"], "around the calls"),
        ("producer", "transaction.two.phase.commit.enable", True, "leave it out"),
        (
            "consumer",
            "client.dns.lookup",
            "resolve_canonical_bootstrap_servers_only",
            "not looked up",
        ),
        ("admin", "bootstrap.controllers", "c:9093", "give bootstrap.servers"),
    ],
)
def test_unsupported_settings_are_refused_with_advice(
    kind: str, name: str, value: object, told: str
) -> None:
    with pytest.raises(ValueError, match=told) as caught:
        KINDS[kind][0]({name: value}, {})
    assert name in str(caught.value)


def test_a_name_of_another_client_is_unknown() -> None:
    with pytest.raises(ValueError, match=r"unknown setting 'check\.crcs'"):
        producer_settings({"check.crcs": True}, {})

"""Settings by Kafka's names: what is taken, what is refused, and what follows from what."""

from collections.abc import Callable
from typing import Any

import pytest

from barnabas.client.admin.settings import admin_settings
from barnabas.client.config import ProducerConfig
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.producer.settings import producer_settings
from barnabas.records.compression import Codec


def test_kafkas_names_and_pythons_spelling() -> None:
    one = producer_settings({"bootstrap.servers": "a:1,[::1]:2,c", "linger.ms": "7"}, {})
    other = producer_settings(None, {"bootstrap_servers": ["a:1", "[::1]:2", "c"], "linger_ms": 7})
    assert one == other
    assert one.addresses == (("a", 1), ("::1", 2), ("c", 9092))
    assert one.producer.linger_ms == 7


def test_the_defaults_are_those_of_the_config() -> None:
    assert producer_settings(None, {}).producer == ProducerConfig()


@pytest.mark.parametrize(
    ("config", "options", "told"),
    [
        ({"linger.mss": 5}, {}, "unknown setting 'linger.mss'; did you mean 'linger.ms'?"),
        ({}, {"linger_mss": 5}, "unknown setting 'linger_mss'; did you mean 'linger_ms'?"),
        ({"linger_ms": 5}, {}, "did you mean 'linger.ms'"),
        ({"linger.ms": 5}, {"linger_ms": 5}, "linger.ms is given twice"),
        ({"linger.ms": "soon"}, {}, "linger.ms: 'soon' is not a number"),
        ({"linger.ms": True}, {}, "not a number"),
        ({"linger.ms": -1}, {}, "not between 0 and"),
        ({"acks": "2"}, {}, "none of all, -1, 0, 1"),
        ({"compression.type": "brotli"}, {}, "none of none, gzip, snappy, lz4, zstd"),
        ({"partitioner": "best"}, {}, "none of default"),
        ({"bootstrap.servers": "host:port"}, {}, "no address"),
        ({"bootstrap.servers": " , "}, {}, "bootstrap.servers is empty"),
        ({"bootstrap.servers": 9092}, {}, "9092 is not a string"),
        ({"bootstrap.servers": ""}, {}, "bootstrap.servers is empty"),
        ({"bootstrap.servers": []}, {}, "bootstrap.servers is empty"),
        ({}, {"bootstrap_servers": None}, "None is not a string"),
        ({"bootstrap.servers": b"localhost:9092"}, {}, "b'localhost:9092' is not a string"),
        ({"bootstrap.servers": [("localhost", 9092)]}, {}, "('localhost', 9092) is not a string"),
        ({"client.id": 3}, {}, "not a string"),
        ({"acks": 1, "enable.idempotence": True}, {}, "needs acks=all"),
        ({"delivery.timeout.ms": 1000}, {}, "less than linger.ms"),
        ({"security.protocol": "TLS"}, {}, "none of PLAINTEXT"),
    ],
)
def test_invalid_settings_are_refused(
    config: dict[str, object], options: dict[str, object], told: str
) -> None:
    with pytest.raises(ValueError, match=r".*") as caught:
        producer_settings(config, options)
    assert told in str(caught.value)


@pytest.mark.parametrize("settings", [producer_settings, consumer_settings, admin_settings])
def test_every_client_refuses_empty_bootstrap_servers(settings: Callable[..., Any]) -> None:
    """A variable that is not set would lead to whatever node runs here."""
    assert list(settings(None, {}).addresses) == [("localhost", 9092)]
    for empty in ("", None):
        with pytest.raises(ValueError, match=r"bootstrap\.servers"):
            settings(None, {"bootstrap_servers": empty})


def test_a_bare_address_gets_an_error_that_names_the_setting() -> None:
    with pytest.raises(TypeError, match="bootstrap_servers='a:1'"):
        producer_settings("a:1", {})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "config",
    [{"acks": 1}, {"acks": "0"}, {"retries": 0}, {"max.in.flight.requests.per.connection": 6}],
)
def test_settings_incompatible_with_idempotence_turn_it_off(config: dict[str, object]) -> None:
    assert not producer_settings(config, {}).producer.enable_idempotence


def test_the_compression_level_comes_from_the_chosen_codecs_setting() -> None:
    levels = {"compression.lz4.level": 3, "compression.zstd.level": 4}
    producer = producer_settings({"compression.type": "zstd", **levels}, {}).producer
    assert (producer.compression, producer.compression_level) == (Codec.ZSTD, 4)
    assert producer_settings({**levels}, {}).producer.compression_level is None


def test_the_default_delivery_timeout_covers_the_request_timeout_and_linger() -> None:
    settings = producer_settings({"request.timeout.ms": 200_000, "linger.ms": 10}, {})
    assert settings.producer.delivery_timeout_ms == 200_010


def test_retry_backoff_applies_to_connections_and_batches() -> None:
    settings = producer_settings({"retry.backoff.ms": 7}, {})
    assert settings.client.retry_backoff_ms == settings.producer.retry_backoff_ms == 7

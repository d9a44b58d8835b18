"""A share consumer's settings, under Kafka's names."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Final, NamedTuple

from barnabas.client import unsupported_configs
from barnabas.client.config import ClientConfig
from barnabas.client.consumer.decoding import Decoder
from barnabas.client.consumer.settings import DESERIALIZERS, topics_and_config
from barnabas.client.producer.settings import CLIENT, named
from barnabas.client.unsupported_configs import AcceptedValues
from barnabas.serialization.conversion import conversion
from barnabas.wire.addresses import DEFAULT, Address, parse_addresses

ACQUIRE_MODES: Final = ("batch_optimized", "record_limit")
"""The values of `share.acquire.mode`. Each one's index is its number in ShareFetch."""
MAX_PORTION: Final = 1_000
"""The most records per fetch, unless `max.poll.records` is set.

This is half of a partition's default limit on record locks. It is large because the overhead of one
fetch equals the cost of handling 600 records.
"""
_GROUP: Final = "a share group has one for all members: set the group config share."
_UNSUPPORTED: Final = {
    **{n: v for n, v in unsupported_configs.CONSUMER.items() if n != "share.acquire.mode"},
    "auto.offset.reset": AcceptedValues((), f"{_GROUP}auto.offset.reset"),
    "isolation.level": AcceptedValues((), f"{_GROUP}isolation.level"),
    "enable.auto.commit": AcceptedValues(("false",), "call accept(), or use process()"),
    "share.acknowledgement.mode": AcceptedValues(
        ("explicit",), "records are never accepted implicitly: call accept(), or use process()"
    ),
}


@dataclass(frozen=True, slots=True)
class ShareConfig:
    """How a share group is joined and its records are acquired. Times are ms, sizes bytes."""

    group_id: str = ""
    client_rack: str = ""
    share_acquire_mode: str = "record_limit"
    """Whether a fetch may acquire more records than were requested.

    Kafka's default, batch_optimized, gives one member a whole batch, however few records it asked
    for.
    """
    max_poll_records: int = 500
    max_poll_interval_ms: int = 300_000
    """How long acquired records are kept and renewed while the application takes none of them."""
    revoke_timeout_ms: int = 30_000
    """How long `process` waits for running handlers when it stops."""
    gather_ms: int = 0
    fetch_min_bytes: int = 1
    fetch_max_wait_ms: int = 500
    fetch_max_bytes: int = 50 * 1024 * 1024
    max_inflated_batch_bytes: int = 256 * 1024 * 1024

    def __post_init__(self) -> None:
        if not self.group_id:
            raise ValueError("a share consumer needs a group.id")
        if self.share_acquire_mode not in ACQUIRE_MODES:
            raise ValueError(f"share.acquire.mode must be {' or '.join(ACQUIRE_MODES)}")
        if min(self.max_poll_records, self.fetch_max_bytes, self.fetch_max_wait_ms) < 1:
            raise ValueError(
                "max.poll.records, fetch.max.bytes and fetch.max.wait.ms must be at least 1"
            )


class ShareSettings(NamedTuple):
    """The parsed arguments of a share consumer."""

    topics: list[str]
    addresses: Sequence[Address]
    client: ClientConfig
    config: ShareConfig
    decoder: Decoder | None
    max_portion: int
    """The most records per fetch: `max.poll.records` if it was set, or else `MAX_PORTION`."""


def share_settings(what: Sequence[object], options: Mapping[str, object]) -> ShareSettings:
    """Parse a constructor's arguments. Raises `ValueError`, `TypeError`."""
    topics, config = topics_and_config(what)
    if not isinstance(topics, list) or not all(topics):
        raise ValueError("a share consumer needs the names of its topics, and takes no pattern")
    own = {field.name.replace("_", "."): field for field in fields(ShareConfig)}
    known = (*own, *CLIENT, *DESERIALIZERS, "bootstrap.servers")
    given = named(config, options, known, _UNSUPPORTED)
    addresses = parse_addresses(given.pop("bootstrap.servers", DEFAULT))
    key, value = (conversion(name, given.pop(name, None)) for name in DESERIALIZERS)
    client: dict[str, Any] = {}
    share: dict[str, Any] = {}
    for name, wanted in given.items():
        if name in own:
            like = "default.api.timeout.ms" if own[name].type is int else "client.id"
            share[own[name].name] = CLIENT[like].parse(name, wanted)
        else:
            client[CLIENT[name].field] = CLIENT[name].parse(name, wanted)
    decoder = Decoder(key, value) if key or value else None
    return ShareSettings(
        sorted(set(topics)),
        addresses,
        ClientConfig(**client),
        ShareConfig(**share),
        decoder,
        share.get("max_poll_records", MAX_PORTION),
    )

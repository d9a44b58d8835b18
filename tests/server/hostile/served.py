"""What a broker listener serves, and a request for each of it."""

from collections.abc import Iterator

from barnabas.server.handlers import DECODED, RAW
from barnabas.wire.apis import API
from barnabas.wire.codec import encode
from tests.server.hostile.lengths import full_message
from tests.server.hostile.target import frame


def served() -> list[tuple[int, int]]:
    """Each (API key, version) that a broker listener serves."""
    apis = [API[key] for key in (RAW | DECODED)]
    return [
        (api.key, version)
        for api in apis
        if api.on_broker
        for version in range(api.min_version, api.max_version + 1)
    ]


def first_requests() -> Iterator[bytes]:
    """One of each: a node that has answered them has compiled all its codecs."""
    for key, version in served():
        yield frame(key, version, encode(full_message(API[key].request, version), version))

"""Looks up a cluster's brokers in ZooKeeper, for old command lines and compose files."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from barnabas.client.errors import CannotConnect
from barnabas.operations.exits import Failure

ATTEMPT_S: Final = 3.0
_BROKERS: Final = "/brokers/ids"


@contextmanager
def session(connect: str) -> Iterator[Any]:
    """Open a ZooKeeper session with kazoo.

    The chroot in `connect` is ignored, because it does not exist before the first broker has
    started. Raises `CannotConnect` if another attempt may succeed, and otherwise `Failure`.
    """
    try:
        from kazoo.client import KazooClient
        from kazoo.exceptions import KazooException
        from kazoo.handlers.threading import KazooTimeoutError
    except ImportError:
        hint = "Use --bootstrap-server, or install Barnabas with the extra `zookeeper`."
        raise Failure("ZooKeeper's client, kazoo, is not installed.", hint=hint) from None
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # the caller reports failed attempts
    try:
        client = KazooClient(connect.partition("/")[0])
    except ValueError as error:
        raise Failure(f"{connect!r} is not an address of ZooKeeper: {error}") from None
    try:
        client.start(ATTEMPT_S)
        yield client
    except (KazooException, KazooTimeoutError) as error:
        raise CannotConnect(f"ZooKeeper at {connect}: {error!r}") from None
    finally:
        client.stop()
        client.close()


def registered_brokers(connect: str, protocol: str) -> str:
    """Return the addresses of all listeners with this security protocol, as `bootstrap.servers`."""
    path = f"/{connect.partition('/')[2]}".rstrip("/") + _BROKERS
    with session(connect) as client:
        ids = client.get_children(path) if client.exists(path) else []
        bodies = [client.get(f"{path}/{each}")[0] for each in ids]
    if not bodies:
        raise CannotConnect(f"no broker is registered in ZooKeeper at {connect}")
    found = []
    try:
        for broker in map(json.loads, bodies):
            for endpoint in broker["endpoints"]:
                listener, _, address = endpoint.partition("://")
                protocols = broker.get("listener_security_protocol_map", {})
                if protocols.get(listener, listener) == protocol:
                    found.append(address)
    except ValueError, LookupError, TypeError, AttributeError:
        raise Failure(f"{_BROKERS} at {connect} does not hold Kafka's registrations.") from None
    if not found:
        raise Failure(
            f"This script works through the brokers, and none of them has a {protocol} listener.",
            hint="Give the security settings with --command-config.",
        )
    return ",".join(found)

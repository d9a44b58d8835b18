"""The default cluster: the one in the file that the variable `BARNABAS_CLIENT_CONFIG` names.

The file has an address, a login and a schema registry. Settings that name an address get nothing
from it, so that its login goes to no other cluster. The registry's login has the same rule.
"""

import os
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final, TypeVar

from barnabas.host.credentials.properties_file import load_properties
from barnabas.security.layers import merged
from barnabas.security.registry_settings import REGISTRY_NAMES, URL
from barnabas.security.settings import CLIENT_NAMES
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import parse_addresses

Value = TypeVar("Value")
VARIABLE: Final = "BARNABAS_CLIENT_CONFIG"
_BOOTSTRAP: Final = "bootstrap.servers"
_OF_CONNECTIONS: Final = {_BOOTSTRAP, "client.dns.lookup", *CLIENT_NAMES, *REGISTRY_NAMES}


def names_an_address(names: Iterable[object]) -> bool:
    """Whether one of these settings is a cluster's address, also with a prefix like `producer.`."""
    return any(str(name).endswith((_BOOTSTRAP, "metadata.broker.list")) for name in names)


def with_default_cluster(given: Mapping[str, Value]) -> dict[str, Value | str]:
    """Return `given`, on top of the default cluster's settings unless it names an address.

    Raises `ValueError` if the file is needed, but cannot be read or has no address.
    """
    if names_an_address(given) or not (found := default_cluster()):
        return dict(given)
    if given.get(URL, found.get(URL)) != found.get(URL):
        found = {name: value for name, value in found.items() if name not in REGISTRY_NAMES}
    layers: list[Mapping[str, Value | str]] = [found, given]
    return merged(*layers)


def default_cluster() -> dict[str, str]:
    """Read the file's settings, or return none if the variable is not set. Raises `ValueError`."""
    if not (path := os.environ.get(VARIABLE)):
        return {}
    try:
        found = load_properties(os.path.expanduser(path))
        if _BOOTSTRAP not in found:
            raise ValueError(f"{path} names no cluster: add {_BOOTSTRAP}=HOST:PORT")
        parse_addresses(found[_BOOTSTRAP])
    except OSError as error:
        raise ValueError(f"{VARIABLE}: cannot read {path}: {error.strerror}") from None
    except ValueError as error:
        raise ValueError(f"{VARIABLE}: {error}") from None
    # Misspelled security settings are kept, so that the client refuses them.
    kept = {
        name: value
        for name, value in found.items()
        if name in _OF_CONNECTIONS or name.startswith(("security.", "ssl.", "sasl."))
    }
    if others := sorted(found.keys() - kept.keys()):
        _warn_of(path, ", ".join(others))
    return kept


@lru_cache(16)
def _warn_of(path: str, names: str) -> None:
    get_logger("barnabas.client").warning(
        "%s gives only an address, a login and a registry, so this is ignored in %s: %s. "
        "Set it in the program.",
        VARIABLE,
        path,
        names,
    )

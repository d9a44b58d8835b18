"""Reads the variables that name a cluster, and follows the file of BARNABAS_CLIENT_CONFIG.

`security/target.py` has the rules. `find_target` alone adds the environment to them.

A running program takes a new login or new certificates from its file, but never another cluster. It
keeps the file's last usable content while the file is missing, half written or for another cluster.
"""

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final
from weakref import WeakValueDictionary

from barnabas.host.credentials.properties_file import MAX_BYTES, load_properties, warn_once
from barnabas.host.files.file import read_start
from barnabas.security.registry_settings import URL
from barnabas.security.settings import ClientSecurity, client_security, tls_settings
from barnabas.security.target import (
    ADDRESS,
    Layer,
    Rank,
    Target,
    file_of,
    names_an_address,
    of_connections,
    resolve,
)
from barnabas.wire.addresses import DEFAULT, parse_addresses

CLIENT_CONFIG: Final = "BARNABAS_CLIENT_CONFIG"
BOOTSTRAP_VARIABLE: Final = "BARNABAS_BOOTSTRAP"


def find_target(
    given: Iterable[Layer], file_rank: Rank = Rank.PROGRAM_FILE, *, is_command: bool = False
) -> Target:
    """Resolve the `given` layers together with the environment's. Raises `ValueError`."""
    layers, address = list(given), os.environ.get(BOOTSTRAP_VARIABLE)
    is_named = any(each.rank <= Rank.OWN and names_an_address(each.settings) for each in layers)
    if not is_named and (name := os.environ.get(CLIENT_CONFIG)):
        held = _held.get(path := os.path.abspath(os.path.expanduser(name)))
        layer = held.current() if held else _read(path, f"{CLIENT_CONFIG}={name}")
        layers.append(layer._replace(rank=file_rank))
    if address and is_command:
        layers.append(Layer(Rank.BOOTSTRAP_VARIABLE, BOOTSTRAP_VARIABLE, {ADDRESS: address}))
    target = resolve(layers)
    if target.layer.rank is Rank.DEFAULT and address and address != DEFAULT:
        warn_once(f"{BOOTSTRAP_VARIABLE} is only for commands, so this program goes to {DEFAULT}.")
    return target


def completed(config: object, options: Mapping[str, Any] | None = None) -> Any:
    """Return a constructor's `config`, with what its target adds. Raises `ValueError`.

    `options` are the constructor's keywords. A `config` of a wrong type is left to the parser.
    """
    if not isinstance(config, Mapping | None):
        return config
    keywords = {n: v for key, v in (options or {}).items() for n in (key, key.replace("_", "."))}
    own = dict(config or {})
    found = find_target([Layer(Rank.OWN, ADDRESS, keywords | own)]).settings
    return {name: value for name, value in found.items() if name not in keywords} | own


def _read(path: str, origin: str) -> Layer:
    layer = Layer(Rank.PROGRAM_FILE, origin, {})
    try:
        found = load_properties(path)
        if ADDRESS not in found:
            raise ValueError(f"{path} names no cluster: add {ADDRESS}=HOST:PORT")
        parse_addresses(found[ADDRESS])
    except OSError as error:
        return layer._replace(problem=f"{CLIENT_CONFIG}: cannot read {path}: {error.strerror}")
    except ValueError as error:
        return layer._replace(problem=f"{CLIENT_CONFIG}: {error}")
    kept = of_connections(found)
    if others := ", ".join(sorted(found.keys() - kept.keys())):
        warn_once(
            f"{CLIENT_CONFIG} gives only an address, a login and a registry, so this is ignored in "
            f"{path}: {others}. Set it in the program."
        )
    return layer._replace(settings=kept, path=path if os.path.isfile(path) else "")  # not a pipe


class ClientFile:
    """The last usable content of a program's file. Its address never changes.

    Open clients hold it, so that a client that the program creates later joins the same cluster.
    """

    def __init__(self, layer: Layer) -> None:
        self.layer, self._seen = layer, b""

    def current(self) -> Layer:
        """Return the file's content, after taking up a change. Any thread may call this."""
        old = self.layer
        try:
            if (data := read_start(old.path, MAX_BYTES)) != self._seen:
                new = _read(old.path, old.origin)
                _check_successor(old, new)
                settings = {**new.settings, ADDRESS: old.settings[ADDRESS]}
                self.layer, self._seen = old._replace(settings=settings), data
        except (OSError, ValueError) as error:
            warn_once(f"{old.origin} has changed, but the program keeps its settings: {error}")
        return self.layer


_held: Final[WeakValueDictionary[str, ClientFile]] = WeakValueDictionary()


def _check_successor(old: Layer, new: Layer) -> None:
    """Raise `ValueError` unless `new` is a whole file for the same cluster as `old`."""
    if new.problem:
        raise ValueError(new.problem)
    before, after = old.settings, new.settings
    if not {*parse_addresses(before[ADDRESS])} & {*parse_addresses(after[ADDRESS])}:
        raise ValueError("it names another cluster, which needs a restart")
    for name in ("security.protocol", *[URL] * (URL in before)):
        if before.get(name, "").upper() != after.get(name, "").upper():
            raise ValueError(f"a change of {name} needs a restart")
    was, now = tls_settings(before), tls_settings(after)
    if (was.truststore_pem or was.truststore_location) and not (
        now.truststore_pem or now.truststore_location
    ):
        raise ValueError("it has no trusted certificates")
    if now != was:
        from barnabas.host.credentials.keystores import client_context

        client_context(now)
    try:
        client_security(before)
    except ValueError:
        return  # The program itself has a part of the login.
    client_security(after)


def followed(settings: Mapping[str, Any]) -> ClientFile | None:
    """Return the file that has given these settings their address, if there is one."""
    if (layer := file_of(settings.get(ADDRESS))) is None or not layer.path:
        return None
    held = _held.setdefault(layer.path, new := ClientFile(layer))
    return held if held.layer.settings[ADDRESS] == settings[ADDRESS] else new


def renewed(settings: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `settings`, with the values that are from a followed file as it has them now."""
    if (file := followed(settings)) is None:
        return settings
    if (layer := file.current()).settings == settings[ADDRESS].layer.settings:
        return settings
    own = {name: value for name, value in settings.items() if file_of(value) is None}
    return resolve([Layer(Rank.OWN, ADDRESS, own), layer]).settings


def current_security(security: ClientSecurity) -> ClientSecurity:
    """Return the TLS settings and the login with which a client connects now."""
    with suppress(ValueError):
        if (settings := renewed(security.source)) is not security.source:
            return client_security(settings)
    return security

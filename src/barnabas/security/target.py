"""Decides which cluster a program talks to, and as whom. Every entry point calls `resolve`.

Each source of settings is a `Layer`, and `Rank` is their order. The first layer with an address
gives the address, and for any other setting the first layer that has it wins. Two layers are in the
environment, where the user may have forgotten them, so they have limits:

- The file of BARNABAS_CLIENT_CONFIG gives nothing unless it gives the address. Its login therefore
  reaches no other cluster. The same holds for its registry's URL and login.
- The file of BARNABAS_COMMAND_CONFIG is usually an administrator's. It is ignored for a program that
  has its own `security.protocol`, or that takes its address from its own file.
"""

from collections.abc import Iterable, Mapping
from enum import IntEnum, auto
from typing import Any, Final, NamedTuple

from barnabas.security.layers import merged
from barnabas.security.registry_settings import REGISTRY_NAMES, URL
from barnabas.security.settings import CLIENT_NAMES
from barnabas.wire.addresses import DEFAULT

ADDRESS: Final = "bootstrap.servers"
_ADDRESSES: Final = (ADDRESS, "metadata.broker.list")
_OF_CONNECTIONS: Final = {ADDRESS, "client.dns.lookup", *CLIENT_NAMES, *REGISTRY_NAMES}


class Rank(IntEnum):
    """The sources of settings. The first wins.

    BARNABAS_CLIENT_CONFIG has two ranks. For a Python program it counts as the program's own choice,
    whether `python` or `barnabas streams run` starts it. For a command it is the last resort.
    """

    SET = auto()  # a Connect worker's --set
    OPTION = auto()  # -b
    FLAGS = auto()  # -X
    COMMAND_CONFIG = auto()  # --command-config
    OWN = auto()  # the settings of a program or a worker
    PROGRAM_FILE = auto()  # BARNABAS_CLIENT_CONFIG
    COMMAND_VARIABLE = auto()  # BARNABAS_COMMAND_CONFIG
    BOOTSTRAP_VARIABLE = auto()  # BARNABAS_BOOTSTRAP
    COMMAND_FILE = auto()  # BARNABAS_CLIENT_CONFIG
    DEFAULT = auto()


_FILES: Final = (Rank.PROGRAM_FILE, Rank.COMMAND_FILE)
_VARIABLES: Final = (Rank.COMMAND_VARIABLE, Rank.BOOTSTRAP_VARIABLE)


class Layer(NamedTuple):
    """The settings of one source. `origin` names it in messages, such as `-b` or `VARIABLE=FILE`."""

    rank: Rank
    origin: str
    settings: Mapping[str, Any]
    path: str = ""
    """The file in which a running program looks for a new login, if there is one."""
    problem: str = ""
    """Why the source cannot be read. That is an error only if it is needed."""


class Sourced(str):
    """A setting's text that remembers its layer. `resolve` marks the address, and a file's values.

    Settings pass from part to part as plain dicts, also to users' connectors. With the mark, a client
    can still name its address's origin, and tell the file's login from one that has replaced it.
    """

    layer: Layer


class Target(NamedTuple):
    """The merged `settings`, and the `layer` that has given their address."""

    settings: dict[str, Any]
    layer: Layer
    warning: str
    """Set if a variable names another cluster. Both are out of sight, and one may be production."""


def resolve(layers: Iterable[Layer]) -> Target:
    """Merge the layers. Raises `ValueError` if one with a `problem` would give the address."""
    default = Layer(Rank.DEFAULT, "the default", {ADDRESS: DEFAULT})
    order = sorted([*layers, default], key=lambda each: each.rank)
    if any(each.rank is Rank.OWN and "security.protocol" in each.settings for each in order):
        order = [each for each in order if each.rank is not Rank.COMMAND_VARIABLE]
    named = [each for each in order if each.problem or names_an_address(each.settings)]
    address = named[0].settings.get(ADDRESS)
    leading = [each.rank for each in named[:2] if each.settings.get(ADDRESS) == address]
    if leading == [Rank.BOOTSTRAP_VARIABLE, Rank.COMMAND_FILE]:
        order.remove(named.pop(0))  # `barnabas dev` sets both, and the file has the login.
    first, *others = named
    if first.problem:
        raise ValueError(first.problem)
    unused = (*_FILES, *_VARIABLES) if first.rank is Rank.PROGRAM_FILE else _FILES
    used = [each for each in order if each is first or each.rank not in unused]
    # `first` may have an address for only one kind of client, such as `producer.bootstrap.servers`.
    chosen = next(each for each in used if any(name in each.settings for name in _ADDRESSES))
    url = next((each.settings[URL] for each in used if URL in each.settings), None)
    settings = merged(*(_part(each, each is chosen, url) for each in reversed(used)))
    rivals = (Rank.COMMAND_FILE,) if first.rank in _VARIABLES else _VARIABLES
    warnings = (
        f"{_name(first)} wins over {_name(each)}, so this goes to {address}."
        for each in (others if first.rank >= Rank.OWN and address else ())
        if each.rank in rivals and each.settings.get(ADDRESS, address) != address
    )
    return Target(settings, chosen, next(warnings, ""))


def _part(layer: Layer, gives_address: bool, url: object) -> dict[str, Any]:
    """Return what a layer adds to a target whose registry is at `url`."""
    is_file, part = layer.rank in _FILES, {}
    for name, value in layer.settings.items():
        is_foreign = is_file and name in REGISTRY_NAMES and layer.settings.get(URL) != url
        if not is_foreign and (gives_address or name not in _ADDRESSES):
            part[name] = value
            if type(value) is str and (is_file or name == ADDRESS):
                part[name] = Sourced(value)
                part[name].layer = layer if is_file else layer._replace(settings={})
    return part


def _name(layer: Layer) -> str:
    return layer.origin.partition("=")[0]


def names_an_address(names: Iterable[object]) -> bool:
    """Whether one of these settings is a cluster's address, also with a prefix like `producer.`."""
    return any(str(name).endswith(_ADDRESSES) for name in names)


def of_connections(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Select the address, the login and the registry. Misspelled security settings are kept too."""
    return {
        name: value
        for name, value in settings.items()
        if name in _OF_CONNECTIONS or name.startswith(("security.", "ssl.", "sasl."))
    }


def origin_of(address: object) -> str:
    """Say where a value of `bootstrap.servers` came from."""
    return address.layer.origin if isinstance(address, Sourced) else ADDRESS


def file_of(value: object) -> Layer | None:
    """Return the file of BARNABAS_CLIENT_CONFIG, as it was then, if a setting's value is from it."""
    return value.layer if isinstance(value, Sourced) and value.layer.rank in _FILES else None

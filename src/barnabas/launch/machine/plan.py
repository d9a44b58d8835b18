"""The machines and ids of a cluster, as `cluster.json` keeps them from one run to the next."""

import ipaddress
import re
from collections.abc import Sequence
from typing import Final, Literal

import msgspec

from barnabas.host.random_ import HostRandom
from barnabas.operations.exits import Exit, Failure
from barnabas.server.storage.directories import new_id
from barnabas.wire import uuids
from barnabas.wire.addresses import is_loopback

VOTERS: Final = 3
_LABEL: Final = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"


class Machine(msgspec.Struct, forbid_unknown_fields=True):
    """One machine. `aliases` are the other names in its certificates.

    Only the first voters have a `directory_id`, which all of them must know when they are formatted.
    """

    node_id: int
    host: str
    aliases: list[str]
    controller: bool
    directory_id: str = ""
    removed: bool = False


class Plan(msgspec.Struct, forbid_unknown_fields=True):
    """A cluster. Removed machines stay in `all_machines`, so that no node id is used twice."""

    cluster_id: str
    all_machines: list[Machine]
    node_user: Literal["node-a", "node-b"] = "node-a"
    gateway: bool | msgspec.UnsetType = msgspec.UNSET
    """It is unset in a folder of 0.6 or earlier, until the operator asks for the gateway."""

    @property
    def machines(self) -> list[Machine]:
        """The machines that are part of the cluster."""
        return [each for each in self.all_machines if not each.removed]

    @property
    def has_gateway(self) -> bool:
        """Whether the folder has the gateway's login, certificates and units."""
        return self.gateway is True

    @property
    def spare_user(self) -> Literal["node-a", "node-b"]:
        """The nodes' other super user. It lets an old and a new password work at the same time."""
        return "node-b" if self.node_user == "node-a" else "node-a"

    def change(self, added: Sequence[str], removed: Sequence[str], *, controllers: bool) -> None:
        """Remove hosts, then add machines or aliases given as `HOST=ALIAS,...`. Raises `Failure`."""
        for host in map(_name, removed):
            if not (found := [each for each in self.all_machines if each.host == host]):
                raise Failure(f"The cluster has no machine {host}.", Exit.NOT_FOUND)
            found[-1].removed = True
        for text in added:
            first, _, others = text.partition("=")
            host, aliases = _name(first), [_name(each) for each in others.split(",") if each]
            machine = next((each for each in self.machines if each.host == host), None)
            if machine is None:
                machine = self._add(host, controllers)
            elif controllers and not machine.controller:
                raise Failure(f"{host} is a broker. --controller is for new machines.", Exit.USAGE)
            machine.aliases = list(dict.fromkeys([*machine.aliases, *aliases]))
        if sum(each.controller for each in self.machines) < VOTERS:
            raise Failure(
                "A cluster needs three machines that are controllers, to survive the loss of one.",
                Exit.USAGE,
                "Add another with --controller first."
                if removed
                else "Name at least three. For one machine, use `barnabas start --secure`.",
            )

    def _add(self, host: str, controller: bool) -> Machine:
        if is_loopback(host) or host in ("0.0.0.0", "::"):
            hint = "For a cluster on one machine, use `barnabas cluster up --secure`."
            raise Failure(f"Other machines cannot connect to {host}.", Exit.USAGE, hint)
        if owner := next((each.host for each in self.machines if host in each.aliases), None):
            raise Failure(f"{host} is another name of the machine {owner}.", Exit.USAGE)
        machine = Machine(len(self.all_machines) + 1, host, [], controller)
        if machine.node_id <= VOTERS:
            machine.controller, machine.directory_id = True, random_id()
        self.all_machines.append(machine)
        return machine


def random_id() -> str:
    """A random id for a cluster or a directory."""
    return uuids.to_text(new_id(HostRandom().bytes))


def _name(text: str) -> str:
    """Normalise a host name or IP address. Java's TLS refuses other names, such as `kafka_1`."""
    try:
        if "%" not in text:
            return str(ipaddress.ip_address(text.removeprefix("[").removesuffix("]")))
    except ValueError:
        name = text.lower().removesuffix(".")
        if len(name) < 254 and re.fullmatch(rf"({_LABEL}\.)*(?!\d+$){_LABEL}", name):
            return name
    raise Failure(
        f"{text!r} is not a host name or an IP address.",
        Exit.USAGE,
        "A name has letters, digits, hyphens and dots, and no port. Spaces separate the machines.",
    )

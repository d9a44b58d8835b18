"""Detects that a node runs on a copy of another node's directory, and limits what it may do.

The file `barnabas.place` records where the node last ran, and which object store it has written to.
Each start compares that with the present location. `copied` in `wire/lineage.py` decides what
counts as a copy.

A copy may run by itself. It may join the original's cluster, or write to the original's object
store, only after `barnabas adopt`.

A node's first broker decides this for its extra brokers, which start only after it has passed.
"""

import asyncio
import json
from collections.abc import Mapping
from contextlib import closing, suppress
from functools import partial
from shlex import quote
from typing import Final, NamedTuple

import msgspec

from barnabas.client.errors import ClientError
from barnabas.ports import Disk, Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.internode import Connector
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.directory import BadDirectory, LogDirectory
from barnabas.server.log.errors import LogDamaged
from barnabas.server.metadata_store.raft.types import VoterSet
from barnabas.server.storage.directories import is_whole_quorum
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import Address, format_address, host_port
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import Departure, NodeLocation, copied
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wording import IF_MOVED, PAUSED

log = get_logger("barnabas.server")

FILE: Final = "barnabas.place"
MAX_BYTES: Final = 1 << 16
#: A tag of ApiVersions that asks "are you this node?". The request names a node, and only that node
#: includes the tag in its response.
IS_NODE: Final = 16_001
PROBE_S: Final = 3
MAX_ROLLBACKS: Final = 16

COPY: Final = (
    "{path} is a copy of a node's directory ({sign}), and would join that node's cluster. If it "
    "replaces the original, stop that and run `barnabas adopt node --data {path}`. "
)
OWN_CONTROLLERS: Final = "To run copies as a cluster of their own, configure other controllers."
OWN_VOTERS: Final = (
    "To run copies as a cluster of their own, add `--voters ID@HOST:PORT,...` with the copied "
    "controllers' new addresses, for each node."
)


class MovedVoter(NamedTuple):
    """The new address of a copied voter.

    `host` and `port` apply for as long as the metadata log lists the voter at the address `former`.
    """

    id: int
    host: str
    port: int
    former: str = ""


class OwnershipRecord(NamedTuple):
    """The content of `barnabas.place`.

    Attributes:
        place: Where the node last ran.
        store: The URL of the object store that the node has written to.
        borrowed: True for a copy whose configured object store may be the original's.
        takes_store: True if the operator allows the next start to use an object store that is not
            marked as this cluster's.
        voters: The new addresses of copied voters.
        copy_id: A random id that identifies a copy until it is adopted.
        put_back: True if the files may be an old copy. Clients may then hold producer ids and
            leader epochs that were issued after the copy was made. The broker's next registration
            asks the controller to skip past those, and then this is cleared.
        rollbacks: A record of each time that the node started from old files or restored metadata,
            and so may have lost writes. The last `MAX_ROLLBACKS` are kept, oldest first.
    """

    place: NodeLocation | None = None
    store: str = ""
    borrowed: bool = False
    takes_store: bool = False
    voters: tuple[MovedVoter, ...] = ()
    copy_id: str = ""
    put_back: bool = False
    rollbacks: tuple[Departure, ...] = ()

    def adopted(self) -> OwnershipRecord:
        """The record after `barnabas adopt`.

        The node no longer counts as a copy. Its files may still be older than the original's, so
        `put_back` is set.
        """
        return self._replace(place=None, borrowed=False, copy_id="", put_back=True)


def read_owned(disk: Disk, directory: str) -> OwnershipRecord:
    """Read `barnabas.place`. A missing or damaged file gives an empty `OwnershipRecord`.

    Blocks. Raises `OSError`.
    """
    try:
        stored = json.loads(read_file(disk, f"{directory}/{FILE}", MAX_BYTES) or b"")
        return OwnershipRecord(
            stored["place"] and NodeLocation(*stored["place"]),
            str(stored["store"]),
            stored["borrowed"] is True,
            stored["takes_store"] is True,
            tuple(MovedVoter(*each) for each in stored["voters"]),
            str(stored.get("copy_id", "")),
            stored.get("put_back") is True,
            msgspec.convert(stored.get("rollbacks", ()), tuple[Departure, ...]),
        )
    except LogDamaged, ValueError, KeyError, TypeError, msgspec.DecodeError:
        return OwnershipRecord()


def write_owned(disk: Disk, directory: str, owned: OwnershipRecord) -> None:
    """Write `barnabas.place` durably. Blocks. Raises `OSError`."""
    text = json.dumps(owned._asdict(), default=msgspec.to_builtins)
    replace_file(disk, f"{directory}/{FILE}", text.encode() + b"\n")


def node_name(cluster_id: str, node_id: int) -> bytes:
    """The payload of `IS_NODE`."""
    return f"{cluster_id}/{node_id}".encode()


class Ownership:
    """Checks at startup whether the node is a copy, and keeps `barnabas.place` up to date.

    Invariant: the file keeps the former location until the start has passed both `check` and
    `check_voters`. So a start that was refused is refused again.
    """

    def __init__(
        self, config: BrokerConfig, ports: Ports, home: LogDirectory, hostname: str
    ) -> None:
        self._config = config
        self._ports = ports
        self._home = home
        self._hostname = hostname
        parent, _, name = home.path.rpartition("/")
        self._is_extra = names.parse_broker(name) == config.node_id != config.first_broker_id
        #: The node's directory, which `barnabas adopt` takes.
        self.path = parent if self._is_extra else home.path
        self.owned = self._written = OwnershipRecord()
        #: On the first start of a copy, a phrase that says how it was recognised. Otherwise None.
        self.sign: str | None = None

    async def check(self) -> None:
        """Detect a copy, and refuse to start one that would join the original's cluster.

        Call it before the node contacts its cluster. Raises `BadDirectory` and `OSError`.
        """
        run, disk = self._ports.executor.run, self._ports.disk
        owned, now = await run(lambda: (read_owned(disk, self._home.path), self._place()))
        self._written = owned
        if (former := owned.place) and former._replace(changed_ns=now.changed_ns) != now:
            remains = former.path != now.path and await run(partial(self._remains, former.path))
            answers = bool(former.controllers or owned.store) and await self._answers(former)
            self.sign = copied(former, now, remains=remains, answers=answers)
            if self.sign or not former.same_files(now):
                owned = owned._replace(put_back=True)
            if self.sign and former.shares_controllers(now) and not self._is_extra:
                raise self._refusal(OWN_CONTROLLERS)
        if self._is_extra:
            first = await run(partial(read_owned, disk, self.path))
            self.owned = first._replace(
                place=now, put_back=owned.put_back, rollbacks=owned.rollbacks
            )
            return
        borrowed = owned.borrowed or bool(self.sign and not owned.takes_store)
        self.owned = owned._replace(place=now, borrowed=borrowed)
        if self.sign:
            log.warning("%s is a copy of a node's directory: %s", self.path, self.sign)
            self.owned = self.owned._replace(copy_id=self._ports.random.bytes(8).hex())
        if self.owned.copy_id:
            log.warning(
                "this node runs on a copy, so %s. %s", PAUSED, IF_MOVED.format(quote(self.path))
            )

    def check_voters(self, voters: VoterSet) -> Mapping[Address, Address]:
        """Refuse to start a copy that would contact the original voters in its metadata log.

        Call it before the node contacts any voter. Returns the new addresses of copied voters, by
        their addresses in the log. Raises `BadDirectory`.
        """
        own_id, configured = self._config.first_broker_id, set(self._controllers())
        given, kept = {each.id: each for each in self.owned.voters}, []
        moved: dict[Address, Address] = {}
        for voter_id, voter in () if voters.static else voters.voters.items():
            logged = {format_address(e.host, e.port): (e.host, e.port) for e in voter.endpoints}
            new = given.get(voter_id)
            if new is not None and new.former in ("", *logged):
                kept.append(new._replace(former=next(iter(logged), "")))
                moved |= dict.fromkeys(logged.values(), (new.host, new.port))
            elif self._is_extra and [*voters.voters] == [own_id] and len(configured) == 1:
                # The only voter is in this node, wherever the log last saw it.
                if address := host_port(min(configured)):
                    moved |= dict.fromkeys(logged.values(), address)
            elif self.sign and voter_id != self._config.node_id and configured.isdisjoint(logged):
                raise self._refusal(OWN_VOTERS)
        self.owned = self.owned._replace(voters=tuple(kept))
        return moved

    def depart(self, since_ms: int, leader_epoch: int = -1) -> Departure:
        """Record a rollback: data written after `since_ms` (0 if unknown) may have been lost."""
        known, now_ms = self.owned.rollbacks, self._ports.clock.wall_ms()
        history, parent = self._ports.random.bytes(8).hex(), known[-1].history if known else ""
        new = Departure(history, parent, since_ms or now_ms, (), now_ms, leader_epoch)
        self.owned = self.owned._replace(rollbacks=(*known, new)[-MAX_ROLLBACKS:])
        return new

    async def save(self) -> None:
        """Write `owned` if it has changed.

        A failure, such as a full disk, is ignored, because the next start reaches the same
        decision.
        """
        if (owned := self.owned) != self._written:
            with suppress(OSError):
                job = partial(write_owned, self._ports.disk, self._home.path, owned)
                await self._ports.executor.run(job)
                self._written = owned

    def _refusal(self, advice: str) -> BadDirectory:
        return BadDirectory(COPY.format(path=quote(self.path), sign=self.sign) + advice)

    def _place(self) -> NodeLocation:
        config = self._config
        name = (config.controller_listeners or config.listeners)[0].name
        listeners = (*(config.advertised_listeners or ()), *config.listeners)
        own = next(each for each in listeners if each.name == name)
        # A container gets a new host name each time, but its peers reach it under a configured one.
        if "broker" in config.process_roles:
            peers = next((e for e in listeners if e.name == config.inter_broker_listener_name), own)
            known_as = None if peers.everywhere or not self._controllers() else peers.host
        else:
            known_as, _ = config.quorum_voters.get(config.node_id, (None, 0))
        host = (None if own.everywhere else own.host) or known_as or self._hostname
        _, inode = self._file_id(path := self._home.path)
        changed_ns = self._ports.disk.changed_ns(f"{path}/{names.META_PROPERTIES}")
        return NodeLocation(
            path, inode, self._hostname, name, host, own.port, self._controllers(), changed_ns
        )

    def _controllers(self) -> list[str]:
        config = self._config
        if config.zookeeper is not None:
            servers, _, chroot = config.static["zookeeper.connect"].partition("/")
            return [f"{each.strip()}/{chroot}" for each in servers.split(",")]
        if is_whole_quorum(config):
            return []
        bootstrap = config.get_list("controller.quorum.bootstrap.servers")
        voters = [format_address(*each) for each in config.quorum_voters.values()]
        return voters + [each.rpartition("://")[2] for each in bootstrap]

    def _file_id(self, directory: str) -> tuple[int, int]:
        return self._ports.disk.file_id(f"{directory}/{names.META_PROPERTIES}")

    def _remains(self, path: str) -> bool:
        """Whether the original still exists: another directory with the same ids is at `path`.

        A link to this directory does not count.
        """
        try:
            same_ids = LogDirectory(self._ports.disk, path).read_meta() == self._home.meta
            return same_ids and self._file_id(path) != self._file_id(self._home.path)
        except OSError, BadDirectory:
            return False

    async def _answers(self, former: NodeLocation) -> bool:
        """Whether a node with this node's ids responds at the former address.

        This process does not listen yet, so a response comes from the original.
        """
        config, meta = self._config, self._home.meta
        if (
            meta is None
            or not former.port
            or all(e.name != former.listener for e in config.listeners)
        ):
            return False
        request = ApiVersionsRequest("barnabas", "0")
        request.unknown_tags = encode_tag(IS_NODE, node_name(meta.cluster_id, meta.node_id))
        connector = Connector(self._ports, config)
        peer = connector.peer(former.listener, former.host, former.port, purpose="lineage")
        with closing(peer), suppress(ClientError, KafkaError, TimeoutError):
            async with asyncio.timeout(PROBE_S):
                response = await peer.request(request, ApiVersionsResponse)
            return find_tag(response.unknown_tags, IS_NODE) is not None
        return False

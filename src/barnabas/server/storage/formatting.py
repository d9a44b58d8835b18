"""`barnabas format`: prepares directories for a first start, as Kafka's storage tool does."""

import re
from base64 import b64decode
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from barnabas.ports import Clock, Disk, Random
from barnabas.records.control import ControlType
from barnabas.security.scram import MAX_ITERATIONS, MECHANISMS, MIN_ITERATIONS
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log.directory import BadDirectory, LogDirectory, MetaProperties
from barnabas.server.log.names import LOG
from barnabas.server.metadata.bootstrap import bootstrap_records
from barnabas.server.metadata.features import KRAFT_VERSION, METADATA_VERSION, supported_features
from barnabas.server.metadata.record_types import UserScramCredentialRecord
from barnabas.server.metadata.snapshot import write_snapshot
from barnabas.server.metadata_store.kraft.metadata_files import (
    BOOTSTRAP_SNAPSHOT,
    write_snapshot_file,
)
from barnabas.server.storage.directories import (
    METADATA_DIRECTORY,
    format_directory,
    metadata_log_files,
    new_id,
    refuse_zookeeper_directory,
)
from barnabas.wire import uuids
from barnabas.wire.message import Message
from barnabas.wire.messages.kraft_version_record import KRaftVersionRecord
from barnabas.wire.messages.voters_record import (
    Endpoint,
    KRaftVersionFeature,
    Voter,
    VotersRecord,
)


class FormatPlan(NamedTuple):
    """What to write to the directories.

    If `cluster_id` is None, the id of any already formatted directory is used, or else a new one.
    `levels` are the feature levels. `voters` are the first voters of a dynamic quorum, or None for
    a static quorum.
    """

    cluster_id: str | None
    levels: Mapping[str, int]
    voters: VotersRecord | None
    #: The first SCRAM users.
    credentials: Sequence[Message] = ()


class Formatted(NamedTuple):
    """The result for one directory.

    `metadata` is true if it holds the metadata log, and `before` if it was already formatted.
    """

    path: str
    metadata: bool
    before: bool


def standalone(config: BrokerConfig, random: Random) -> VotersRecord:
    """A voter set of only this node, with its first controller listener and a new directory id."""
    name = config.controller_listener_names[0]
    endpoints = (config.advertised_listeners or ()) + config.listeners
    listener = next(endpoint for endpoint in endpoints if endpoint.name == name)
    host = listener.host or "localhost"
    return VotersRecord(
        voters=[_voter(config.node_id, new_id(random.bytes), name, host, listener.port)]
    )


def parse_voters(text: str, listener: str) -> VotersRecord:
    """Voters from `ID@HOST:PORT:DIRECTORY[,...]`, IPv6 hosts in brackets. Raises ValueError."""
    voters = [_parse(part.strip(), listener) for part in text.split(",") if part.strip()]
    if not voters or len({voter.voter_id for voter in voters}) < len(voters):
        raise ValueError(f"{text!r} names no voter, or one twice")
    return VotersRecord(voters=voters)


def parse_scram(text: str, new_salt: bytes) -> Message:
    """Parse a credential such as `SCRAM-SHA-256=[name=alice,password=secret]`.

    The syntax is that of Kafka's storage tool. Raises ValueError, whose message never quotes a
    value.
    """
    found = re.fullmatch(r"\s*([A-Z0-9-]+)=\[(.*)\]\s*", text, re.DOTALL)
    if found is None or found[1] not in MECHANISMS:
        raise ValueError("it takes SCRAM-SHA-256=[name=NAME,password=PASSWORD], or SCRAM-SHA-512")
    mechanism, values = MECHANISMS[found[1]], {}
    for key, quoted, bare in re.findall(r'\s*([^=,]*)(?:="([^"]*)"|=([^,]*))?(?:,|$)', found[2])[
        :-1
    ]:
        if key not in ("name", "password", "iterations", "salt", "saltedpassword"):
            raise ValueError("the keys are name, password, iterations, salt and saltedpassword")
        values[key] = quoted or bare
    if not values.get("name") or not (
        values.get("password") or (values.get("saltedpassword") and values.get("salt"))
    ):
        raise ValueError("it needs name, and password or saltedpassword with salt")
    iterations = values.get("iterations", str(MIN_ITERATIONS))
    if not _number(iterations, MAX_ITERATIONS) or int(iterations) < MIN_ITERATIONS:
        raise ValueError(f"iterations must be {MIN_ITERATIONS} to {MAX_ITERATIONS}")
    salt = b64decode(values.get("salt", ""), validate=True) or new_salt
    salted = b64decode(values.get("saltedpassword", ""), validate=True) or mechanism.salted(
        values["password"], salt, int(iterations)
    )
    credential = mechanism.credential(salted, salt, int(iterations))
    return UserScramCredentialRecord(values["name"], mechanism.number, **credential._asdict())


def _parse(text: str, listener: str) -> Voter:
    node, at, rest = text.partition("@")
    address, _, directory = rest.rpartition(":")
    host, _, port = address.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not (at and host and _number(node, 2**31 - 1) and _number(port, 65_535)):
        raise ValueError(f"{text!r} is no voter: it takes ID@HOST:PORT:DIRECTORY")
    return _voter(int(node), uuids.from_text(directory), listener, host, int(port))


def _number(text: str, high: int) -> bool:
    return text.isascii() and text.isdigit() and int(text) <= high


def _voter(node_id: int, directory_id: bytes, listener: str, host: str, port: int) -> Voter:
    levels = supported_features()[KRAFT_VERSION]
    return Voter(
        node_id,
        directory_id,
        [Endpoint(listener, host, port)],
        KRaftVersionFeature(levels.min, levels.max),
    )


def format_node(
    config: BrokerConfig,
    plan: FormatPlan,
    disk: Disk,
    clock: Clock,
    random: Random,
    *,
    ignore_formatted: bool = False,
    on_formatted: Callable[[Formatted], None],
) -> str:
    """Format a node's unformatted directories, and return the cluster id. Blocks.

    All directories are locked and checked before the first is written. `on_formatted` is called for
    each, in path order.

    Raises `BadDirectory` if one is already formatted (unless `ignore_formatted`), or belongs to
    another node or cluster. Raises `BlockingIOError` if a process uses one, and `OSError`.
    """
    paths = sorted({*config.log_dirs, config.metadata_log_dir})
    directories = [LogDirectory(disk, path) for path in paths]
    for directory in directories:
        refuse_zookeeper_directory(directory)
    try:
        for directory in directories:
            directory.lock()
            meta = directory.read_meta()
            if meta is not None and plan.cluster_id is None:
                plan = plan._replace(cluster_id=meta.cluster_id)
        cluster_id = plan.cluster_id or uuids.to_text(new_id(random.bytes))
        for directory in directories:
            _check_formattable(directory, config, cluster_id, ignore_formatted)
        for directory in directories:
            holds_metadata = directory.path == config.metadata_log_dir
            before = directory.meta is not None
            if not before:
                given = MetaProperties(cluster_id, config.node_id, new_id(random.bytes))
                _format(
                    directory,
                    given,
                    plan if holds_metadata else plan._replace(voters=None),
                    clock,
                    random,
                )
            on_formatted(Formatted(directory.path, holds_metadata, before))
        return cluster_id
    finally:
        for directory in directories:
            directory.unlock()


def _check_formattable(
    directory: LogDirectory, config: BrokerConfig, cluster_id: str, ignore_formatted: bool
) -> None:
    """Raise `BadDirectory` unless the directory may be formatted, or may be skipped."""
    meta = directory.meta
    if meta is None:
        # Only log segments count as metadata. An interrupted format may have left a snapshot.
        if any(name.endswith(LOG) for name in metadata_log_files(directory)):
            raise BadDirectory(f"{directory.path} has lost its meta.properties; it holds metadata.")
        return
    if (meta.cluster_id, meta.node_id) != (cluster_id, config.node_id):
        raise BadDirectory(
            f"{directory.path} belongs to node {meta.node_id} of cluster {meta.cluster_id}."
        )
    if not ignore_formatted:
        raise BadDirectory(f"{directory.path} is formatted already.")


def _format(
    directory: LogDirectory, meta: MetaProperties, plan: FormatPlan, clock: Clock, random: Random
) -> None:
    if plan.voters is not None:
        for voter in plan.voters.voters:
            if voter.voter_id == meta.node_id:
                meta = meta._replace(directory_id=voter.voter_directory_id)
        # Write the voters before `meta.properties`, which marks the directory as formatted.
        _write_voters(directory, plan, plan.voters, clock, random)
    format_directory(directory, meta, clock, bootstrap=_bootstrap(plan))


def _bootstrap(plan: FormatPlan) -> Sequence[Message]:
    """The cluster's first metadata records. kraft.version is left out, as it is a control record."""
    levels = {n: v for n, v in plan.levels.items() if n != KRAFT_VERSION}
    return [*bootstrap_records(levels), *plan.credentials]


def _write_voters(
    directory: LogDirectory, plan: FormatPlan, voters: VotersRecord, clock: Clock, random: Random
) -> None:
    disk, path = directory.disk, f"{directory.path}/{METADATA_DIRECTORY}"
    disk.make_dirs(path)
    disk.sync_dir(directory.path)
    now = clock.wall_ms()
    version = KRaftVersionRecord(kraft_version=plan.levels[KRAFT_VERSION])
    batches = write_snapshot(
        (),
        epoch=BOOTSTRAP_SNAPSHOT.epoch,
        metadata_version=plan.levels[METADATA_VERSION],
        last_contained_timestamp_ms=now,
        now_ms=now,
        control=[(ControlType.KRAFT_VERSION, version), (ControlType.KRAFT_VOTERS, voters)],
    )
    write_snapshot_file(disk, path, BOOTSTRAP_SNAPSHOT, batches, new_id(random.bytes).hex())

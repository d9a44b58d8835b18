"""The script `kafka-reassign-partitions`. `--generate` uses the planner of `cluster rebalance`."""

import json
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from barnabas.cli.common.progress import TerminalProgress
from barnabas.cli.scripts.connecting import RETRY_MS, pause, target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Finished, Flags
from barnabas.cli.scripts.json_files import (
    Id,
    PartitionEntry,
    TopicEntry,
    read_list,
    read_partitions,
)
from barnabas.cli.scripts.output import error_text, say
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.admin.storage import Replica, ReplicaLogDir
from barnabas.host.clock import monotonic_ms
from barnabas.operations.cluster.moves import cancel_moves, remove_throttles, set_throttles
from barnabas.operations.cluster.reassignment import check_targets, propose
from barnabas.operations.exits import Failure
from barnabas.placement.nodes import Nodes
from barnabas.placement.replicas import Assignment
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import joined

_FILE: Final = "reassignment-json-file"
_ACTIONS: Final = {
    "list": "",
    "generate": "topics-to-move-json-file=FILE broker-list=ID,ID disable-rack-aware",
    "execute": f"""{_FILE}=FILE additional throttle=BYTES replica-alter-log-dirs-throttle=BYTES
        timeout=MS disallow-replication-factor-change""",
    "verify": f"{_FILE}=FILE preserve-throttles",
    "cancel": f"{_FILE}=FILE preserve-throttles timeout=MS",
}
"""The flags of each action."""
_DISK_RATE: Final = "replica.alter.log.dirs.io.max.bytes.per.second"


class _Entry(PartitionEntry):
    replicas: list[Id]
    log_dirs: list[str] | None = None


def main(arguments: list[str]) -> int:
    """Run the script."""
    options = " ".join(_ACTIONS.values())
    known = f"{CONNECTION} {' '.join(_ACTIONS)} {options}"
    flags = Flags("Move replicas between brokers and directories.", known, arguments)
    action = flags.action(" ".join(_ACTIONS), ", ".join(f"--{name}" for name in _ACTIONS))
    foreign = sorted({*options.split()} - {*_ACTIONS[action].split()})
    flags.exclude(action, " ".join(each.partition("=")[0] for each in foreign))
    where = target(flags, old_brokers="")
    work = dict(zip(_ACTIONS, (_list, _generate, _execute, _verify, _cancel), strict=True))[action]
    try:
        with_admin(where, lambda admin: work(admin, flags))
    except Finished:
        raise
    except Exception as error:
        say(f"Error: {error_text(error)}")
        return 1
    return 0


def _read(flags: Flags) -> tuple[Assignment, dict[Replica, str]]:
    """The file's brokers for each partition, and the directories that it names."""
    entries = read_partitions(flags, _FILE, _Entry)
    paths: dict[Replica, str] = {}
    if not entries:
        raise Failure("Partition reassignment list cannot be empty")
    for name, each in entries.items():
        directories = each.log_dirs or ["any"] * len(each.replicas)
        if not 0 < len(each.replicas) == len({*each.replicas}) == len(directories):
            raise Failure(
                f"{item_text(name)} needs distinct replicas, and as many log_dirs or none"
            )
        places = zip(each.replicas, directories, strict=True)
        paths |= {Replica(*name, broker): path for broker, path in places if path != "any"}
    return {name: each.replicas for name, each in entries.items()}, paths


async def _brokers(admin: Admin) -> list[int]:
    return [each.id for each in (await admin.describe_cluster()).brokers]


async def _of_topics(admin: Admin, topics: Iterable[str]) -> Assignment:
    found = sorted((await admin.describe_topics(set(topics))).items())
    return {(name, p.partition): p.replicas for name, topic in found for p in topic.partitions}


async def _of_partitions(admin: Admin, names: Collection[TopicPartition]) -> Assignment:
    found = await _of_topics(admin, (topic for topic, _ in names))
    if missing := [item_text(name) for name in names if name not in found]:
        raise Failure(f"Unable to find partition: {', '.join(missing)}")
    return {name: found[name] for name in names}


async def _json(admin: Admin, assignment: Assignment, *, with_paths: bool = True) -> str:
    running = await _brokers(admin) if with_paths else []
    replicas = [
        Replica(*name, b) for name, some in assignment.items() for b in some if b in running
    ]
    found = await partial_results(admin.describe_replica_log_dirs(replicas))
    entries = []
    for (topic, index), some in assignment.items():
        paths = [
            found.get(Replica(topic, index, b), ReplicaLogDir()).current or "any" for b in some
        ]
        entries.append({"topic": topic, "partition": index, "replicas": some, "log_dirs": paths})
    return json.dumps({"version": 1, "partitions": entries}, separators=(",", ":"))


def _listed(noun: str, items: Collection[object], between: str = " ") -> str:
    return f"{noun}{'s' * (len(items) != 1)}{between}{','.join(map(item_text, items))}"


async def _list(admin: Admin, _flags: Flags) -> None:
    moves = await admin.list_partition_reassignments()
    say("Current partition reassignments:" if moves else "No partition reassignments found.")
    for name, move in sorted(moves.items()):
        lists = (move.replicas, move.adding_replicas, move.removing_replicas)
        parts = zip(("replicas", "adding", "removing"), lists, strict=True)
        say(f"{item_text(name)}: {' '.join(f'{k}: {joined(ids)}.' for k, ids in parts if ids)}")


async def _generate(admin: Admin, flags: Flags) -> None:
    topics = read_list(flags, "topics-to-move-json-file", "topics", TopicEntry)
    flags.require("broker-list")
    ids, cluster = (
        re.split(r"\s*,\s*", flags.get("broker-list") or ""),
        await admin.describe_cluster(),
    )
    aware = "disable-rack-aware" not in flags
    racks = {b.id: b.rack if aware else None for b in cluster.brokers if str(b.id) in ids}
    if len(racks) != len(ids):
        running = joined(each.id for each in cluster.brokers)
        raise Failure(f"--broker-list must name distinct running brokers. There are: {running}")
    names, nodes = {each.topic for each in topics}, Nodes(cluster.extra_brokers)
    current, proposed = await propose(admin, names, racks, nodes, TerminalProgress())
    say(f"Current partition replica assignment\n{await _json(admin, current)}\n")
    say("Proposed partition reassignment configuration")
    say(await _json(admin, proposed, with_paths=False))


async def _execute(admin: Admin, flags: Flags) -> None:
    (wanted, paths), moves = _read(flags), await admin.list_partition_reassignments()
    if moves and "additional" not in flags:
        say("Cannot execute because there is an existing partition assignment. Use --additional.")
        raise Finished(1)
    if unknown := {b for some in wanted.values() for b in some} - {*await _brokers(admin)}:
        raise Failure(f"Unknown broker id {min(unknown)}")
    current = await _of_partitions(admin, wanted)
    await check_targets(admin, wanted, TerminalProgress())
    say(f"Current partition replica assignment\n\n{await _json(admin, current)}\n")
    say(f"Save this to use as the --{_FILE} option during rollback")
    rates = map(flags.number, ("throttle", "replica-alter-log-dirs-throttle"))
    rate, disk_rate = (-1 if each is None else each for each in rates)
    if max(rate, disk_rate) >= 0:
        say(
            "Warning: You must run --verify periodically, until the reassignment completes, to "
            "ensure the throttle is removed."
        )
    if rate >= 0:
        sources = {n: sorted({*m.replicas} - {*m.adding_replicas}) for n, m in moves.items()}
        targets = {name: move.replicas for name, move in moves.items()}
        await set_throttles(admin, {**current, **sources}, {**targets, **wanted}, rate)
        say(f"The inter-broker throttle limit was set to {rate} B/s")
    if disk_rate >= 0:
        change = ConfigChange(_DISK_RATE, AlterOp.SET, str(disk_rate))
        await _alter_brokers(admin, (each.broker for each in paths), change)
        say(f"The replica-alter-dir throttle limit was set to {disk_rate} B/s")
    resize = "disallow-replication-factor-change" not in flags
    try:
        await admin.alter_partition_reassignments(wanted, allow_replication_factor_change=resize)
    except AdminError as error:
        started = f"{len(error.results)} of {len(wanted)} were started"
        raise Failure(f"Error reassigning partition(s), {started}: {error}") from None
    say(f"Successfully started partition {_listed('reassignment', wanted, ' for ')}")
    await _move_directories(admin, flags, paths)


async def _alter_brokers(admin: Admin, brokers: Iterable[int], change: ConfigChange) -> None:
    resources = (ConfigResource(ResourceType.BROKER, str(each)) for each in brokers)
    await admin.incremental_alter_configs({each: [change] for each in resources})


async def _move_directories(admin: Admin, flags: Flags, paths: Mapping[Replica, str]) -> None:
    deadline_ms, left = monotonic_ms() + (flags.number("timeout") or 10_000), paths
    while left:
        try:
            await admin.alter_replica_log_dirs(left)
            break
        except AdminError as error:
            # A broker refuses until it has created its new replica.
            codes = {getattr(each, "code", None) for each in error.failures.values()}
            if codes != {ErrorCode.REPLICA_NOT_AVAILABLE} or monotonic_ms() > deadline_ms:
                raise
            left = {each: paths[each] for each in error.failures}
            await pause(RETRY_MS)
    for (topic, index, broker), path in paths.items():
        replica = f"replica {topic}-{index} with broker {broker} "
        say(f"Successfully started moving log directory to {path} for {replica}")


async def _verify(admin: Admin, flags: Flags) -> None:
    (wanted, paths), moves = _read(flags), await admin.list_partition_reassignments()
    current = await _of_partitions(admin, wanted)
    say("Status of partition reassignment:")
    for name, brokers in wanted.items():
        if name in moves or [*current[name]] == brokers:
            state = "still in progress" if name in moves else "completed"
            say(f"Reassignment of partition {item_text(name)} is {state}.")
        else:
            say(
                f"There is no active reassignment of partition {item_text(name)}, but replica set "
                f"is {joined(current[name])} rather than {joined(brokers)}."
            )
    found = await admin.describe_replica_log_dirs(paths)
    say("\n".join(_directory_status(each, found[each], path) for each, path in paths.items()))
    if not any(each.future for each in found.values()):
        await _clear_throttles(admin, flags, wanted)


def _directory_status(replica: Replica, found: ReplicaLogDir, path: str) -> str:
    name, broker = item_text(replica[:2]), replica.broker
    if (found.future or found.current) == path:
        state = "is still in progress" if found.future else "completed successfully"
        return f"Reassignment of replica {name}-{broker} {state}."
    if found.current is None:
        return f"Partition {name} cannot be found in any live log directory on broker {broker}."
    return f"Partition {name} on broker {broker} is not being moved from log dir {found.current} to {path}."


async def _cancel(admin: Admin, flags: Flags) -> None:
    wanted, paths = _read(flags)
    if active := sorted(await admin.list_partition_reassignments(wanted)):
        await cancel_moves(admin, active)
        say(f"Successfully cancelled partition {_listed('reassignment', active, ' for: ')}")
    else:
        say("None of the specified partition reassignments are active.")
    found = await admin.describe_replica_log_dirs(paths)
    if back := {replica: at.current for replica, at in found.items() if at.future and at.current}:
        await _move_directories(admin, flags, back)
    else:
        say("None of the specified partition moves are active.")
    await _clear_throttles(admin, flags, wanted)


async def _clear_throttles(admin: Admin, flags: Flags, wanted: Assignment) -> None:
    if "preserve-throttles" in flags or await admin.list_partition_reassignments():
        return
    brokers, topics = await _brokers(admin), sorted({topic for topic, _ in wanted})
    say(f"Clearing broker-level throttles on {_listed('broker', brokers)}")
    say(f"Clearing topic-level throttles on {_listed('topic', topics)}")
    await _alter_brokers(admin, brokers, ConfigChange(_DISK_RATE, AlterOp.DELETE))
    await remove_throttles(admin, topics)

"""Turns the survey of a running cluster into findings. Causes are yielded before their effects."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from barnabas.client.admin.cluster import QuorumDescription
from barnabas.client.admin.configs import ConfigEntry, ConfigSource
from barnabas.client.admin.storage import LogDirDescription
from barnabas.client.admin.topic_pages import PartitionDescription
from barnabas.operations.cluster.state import is_silent, lag, mixed_releases
from barnabas.operations.doctor import causes
from barnabas.operations.doctor.findings import Finding, error, note, ok, warning
from barnabas.operations.doctor.placement import judge_placement, rebalance_command
from barnabas.operations.doctor.survey import TRANSACTION_STATE, ClusterFacts
from barnabas.placement.availability import Cost, cost_of_stop
from barnabas.placement.disks import low_mark
from barnabas.placement.replicas import ends_on_join, original_replicas
from barnabas.wire.addresses import format_address
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted, first_few

_GIB = 1 << 30
QUORUM_LAG = 1_000
SHOWN_HANGING = 5
_STOPS = {
    "__consumer_offsets": " Groups cannot commit offsets there.",
    TRANSACTION_STATE: " Transactions cannot begin or end there.",
    "__share_group_state": " Share groups cannot acknowledge records there.",
}

Partitions = dict[TopicPartition, PartitionDescription]


class _Troubled(NamedTuple):
    """The unhealthy partitions, each listed only under its worst problem.

    A partition is `behind` if a replica is out of sync. A replica that a reassignment is still
    adding does not count.
    """

    offline: Partitions
    below_min_isr: Partitions
    behind: Partitions


def judge_cluster(seen: ClusterFacts) -> Iterator[Finding]:
    """Yield all findings about a cluster, from the facts that `survey.py` has collected."""
    nodes = seen.nodes.count([each.id for each in seen.brokers])
    where = f" on {counted(nodes, 'node')}" if seen.nodes else ""
    yield ok("cluster", f"{seen.cluster_id}, {counted(len(seen.brokers), 'broker')}{where}")
    if mixed := mixed_releases(seen.releases):
        yield note("releases", mixed)
    if seen.nodes and (older := [str(n) for n, its in seen.releases.items() if its is None]):
        text = f"Node {', '.join(older)} could place two replicas on a node with several brokers."
        yield error("nodes", text, "Run Barnabas 0.4 or later there.")
    troubled = _troubled(seen)
    stopped = [*troubled.offline.values(), *troubled.below_min_isr.values()]
    yield from causes.judge_conditions(seen)
    yield from causes.judge_controller(seen)
    yield from causes.judge_clocks(seen)
    yield from causes.judge_brokers(seen, {broker for each in stopped for broker in each.replicas})
    for directory in seen.directories:
        yield from _directory(directory)
    if isinstance(seen.quorum, QuorumDescription):
        yield from _quorum(seen.quorum)
    yield from _partitions(seen, troubled)
    yield from _hanging(seen)
    yield from _moves(seen)
    yield from judge_placement(seen)
    if seen.paused:
        more = f" and {len(seen.paused) - 5} more" if len(seen.paused) > 5 else ""
        yield error(
            "restore",
            f"Retention or tiering is still off after the restore of {', '.join(seen.paused[:5])}{more}.",
            f"When the consumers have caught up, run `barnabas backup finish -b {seen.reached}`.",
        )
    yield from seen.security
    for number, entries in seen.configs.items():
        yield from _configs(number, entries)
    for text in seen.refused:
        yield note("cluster", f"could not be asked for {text}")


def _troubled(seen: ClusterFacts) -> _Troubled:
    found, assignments = _Troubled({}, {}, {}), seen.assignments
    for key, each in assignments.partitions().items():
        replicas = assignments.replicas(key[0], each)
        # Only Barnabas, recognised by its balancer, leaves a replica that is still being added out
        # of the minimum ISR. Kafka always counts it.
        spared = seen.balancer is not None and ends_on_join(replicas)
        factor = seen.nodes.count(original_replicas(replicas) if spared else each.replicas)
        if each.leader < 0:
            found.offline[key] = each
        elif seen.nodes.count(each.isr) < min(seen.min_isr.get(key[0], 0), factor):
            found.below_min_isr[key] = each
        elif assignments.is_under_replicated(key[0], each):
            found.behind[key] = each
    return found


def _names(partitions: Sequence[TopicPartition]) -> str:
    """List partitions for a message. Internal topics come last, each named only once."""
    internal = sorted({topic for topic, _ in partitions if topic in _STOPS})
    own = [f"{topic}-{index}" for topic, index in partitions if topic not in _STOPS]
    return ", ".join(filter(None, [first_few(own), *internal]))


def _stops(partitions: Partitions) -> str:
    """Return a sentence for each internal topic among `partitions`, saying what stops working."""
    return "".join(text for name, text in _STOPS.items() if any(t == name for t, _ in partitions))


def _partitions(seen: ClusterFacts, troubled: _Troubled) -> Iterator[Finding]:
    offline, below, behind = troubled
    if offline:
        text = f"{len(offline)} without a leader: {_names([*offline])}.{_stops(offline)}"
        yield error("partitions", text, _awaited(seen, offline))
    if below:
        yield error(
            "partitions",
            f"{len(below)} below min.insync.replicas, refusing writes with acks=all: "
            f"{_names([*below])}.{_stops(below)}",
            _out_of_sync(seen, below),
        )
    if behind:
        text = f"{len(behind)} with a replica that is not in sync: {_names([*behind])}."
        yield warning("partitions", text, _out_of_sync(seen, behind))
    if not any(troubled):
        total = sum(len(topic.partitions) for topic in seen.topics)
        yield ok("partitions", f"{total} in {len(seen.topics)} topics, all led and in sync")


def _awaited(seen: ClusterFacts, offline: Partitions) -> str:
    """Return the advice for partitions without a leader, naming the brokers to start.

    It names the stopped brokers that were last in sync. For a partition that has no such broker, it
    names every stopped broker with a replica.
    """
    running = {broker.id for broker in seen.brokers}
    awaited: set[int] = set()
    for each in offline.values():
        in_sync = {*each.isr, *(each.elr or ()), *(each.last_known_elr or ())}
        awaited |= in_sync - running or set(each.replicas) - running
    first = (
        f"Start {causes.listed_brokers(awaited)}, which may hold records that the others lack."
        if awaited
        else "Their brokers are running, so an election is in progress, or no replica is complete."
    )
    return (
        f"{first} If the records are lost for good, `barnabas cluster elect-leaders --unclean --topic "
        "NAME` elects the online replica with the longest log."
    )


def _out_of_sync(seen: ClusterFacts, partitions: Partitions) -> str:
    """Return the advice for out-of-sync replicas, naming the brokers that are down or lagging."""
    running = {broker.id for broker in seen.brokers}
    missing = [(key, b) for key, p in partitions.items() for b in p.replicas if b not in p.isr]
    sentences = []
    if down := {broker for _, broker in missing} - running:
        sentences.append(f"Bring back {causes.listed_brokers(down)}.")
    if late := [(key, broker) for key, broker in missing if broker in running]:
        who = causes.listed_brokers(broker for _, broker in late)
        leaders = causes.listed_brokers(partitions[key].leader for key, _ in late)
        sentences.append(
            f"The replicas on {who} must catch up{_copied(seen, late)}. If they do not, look at the "
            f"disks, and at the network to {leaders}."
        )
    needed: set[int] = set()
    for (topic, _), each in partitions.items():
        least = seen.min_isr.get(topic, 1)
        in_sync, factor = seen.nodes.count(each.isr), seen.nodes.count(each.replicas)
        if in_sync >= least and cost_of_stop(in_sync - 1, factor, least) >= Cost.NO_WRITES:
            needed.update(each.isr)
    if needed:
        sentences.append(
            f"Until then, do not stop {causes.listed_brokers(needed)}: writes would fail."
        )
    return " ".join(sentences)


def _copied(seen: ClusterFacts, replicas: Sequence[tuple[TopicPartition, int]]) -> str:
    """Describe how far these replicas have caught up, as a remark in parentheses.

    Each replica's size is compared with the largest replica of its partition. The result is empty
    if the sizes are unknown.
    """
    sizes: dict[TopicPartition, dict[int, int]] = {}
    for directory in seen.directories:
        for each in directory.replicas:
            if not each.future:
                sizes.setdefault((each.topic, each.partition), {})[directory.broker] = each.size
    total = sum(max(sizes[key].values()) for key, _ in replicas if key in sizes)
    done = sum(sizes[key].get(broker, 0) for key, broker in replicas if key in sizes)
    return f" ({100 * done // total} % of {total / (1 << 20):,.1f} MiB copied)" if total else ""


def _hanging(seen: ClusterFacts) -> Iterator[Finding]:
    for each in seen.hanging[:SHOWN_HANGING]:
        yield error(
            "transactions",
            f"A transaction of producer {each.id} hangs in {each.topic}-{each.partition}: no "
            f"coordinator will end it, so read_committed consumers stop at {each.transaction_start}.",
            "An abort frees them, and hides its records here even if it committed elsewhere: "
            f"barnabas transactions abort --topic {each.topic} --partition {each.partition} "
            f"--start-offset {each.transaction_start}",
        )
    if (more := len(seen.hanging) - SHOWN_HANGING) > 0:
        fix = "barnabas transactions find-hanging --max-transaction-timeout 0"
        yield error("transactions", f"Hanging transactions that are not shown: {more}.", fix)


def _moves(seen: ClusterFacts) -> Iterator[Finding]:
    adding = [(key, broker) for key, move in seen.moves.items() for broker in move.adding_replicas]
    targets = {broker for _, broker in adding}
    if seen.moves:
        to = f" to {causes.listed_brokers(targets)}" if targets else ""
        text = f"{counted(len(seen.moves), 'partition')} moving{to}{_copied(seen, adding)}"
        yield note("moves", f"{text}: {_names([*seen.moves])}")
    if down := targets - {broker.id for broker in seen.brokers}:
        topics = sorted({topic for (topic, _), broker in adding if broker in down})
        text = f"Moves wait for {causes.listed_brokers(down)}. They are of {', '.join(topics)}."
        yield warning("moves", text, f"Start it, or run `{rebalance_command(topics, '--cancel')}`.")
    for directory in seen.directories:
        if copies := [(each.topic, each.partition) for each in directory.replicas if each.future]:
            text = f"moving to {directory.path} of broker {directory.broker}: {_names(copies)}"
            yield note("moves", text)


def _quorum(quorum: QuorumDescription) -> Iterator[Finding]:
    voters = [each for each in quorum.replicas if each.role != "observer"]
    for voter in voters:
        where = "".join(f" at {format_address(h, p)}" for _, h, p in voter.endpoints[:1])
        behind = lag(quorum, voter)
        if is_silent(quorum, voter):
            yield warning(
                "quorum",
                f"Voter {voter.id}{where} is unreachable, {behind} records behind.",
                f"Start it, or replace it after `barnabas cluster remove-controller {voter.id}`.",
            )
        elif behind > QUORUM_LAG:
            text = f"Voter {voter.id}{where} is {behind} records behind."
            yield warning("quorum", text, "Look at its disk and its network.")
    most = max(lag(quorum, voter) for voter in voters)
    yield ok("quorum", f"leader {quorum.leader} of {len(voters)} voters, largest lag {most}")
    if len(voters) < 3 and len(quorum.replicas) > 1:
        yield note("quorum", "with fewer than three voters, no controller may fail")


def _directory(directory: LogDirDescription) -> Iterator[Finding]:
    where = f"{directory.path} of broker {directory.broker}"
    if directory.error:
        yield error(
            "disk",
            f"{where} is offline ({directory.error.name}).",
            "Free disk space or replace the disk, then start the node again.",
        )
    elif directory.total > 0:
        free = f"{directory.usable / _GIB:.1f} GiB of {directory.total / _GIB:.1f} GiB free"
        if directory.usable < low_mark(directory.total):
            yield warning(
                "disk", f"{where}: only {free}.", "Free disk space, or lower the retention."
            )
        else:
            yield ok("disk", f"{where}: {free}")
    if directory.cordoned:
        yield note("disk", f"{where} is cordoned and gets no new replicas")


def _configs(broker: int, entries: Sequence[ConfigEntry]) -> Iterator[Finding]:
    values = {entry.name: entry.value for entry in entries}
    if values.get("unclean.leader.election.enable") == "true":
        yield warning(
            "configuration",
            f"Broker {broker} has unclean.leader.election.enable=true: a replica that lacks events "
            "may become leader.",
            "Set it to false unless losing events is better than waiting.",
        )
    if values.get("barnabas.ack.mode") == "page-cache":
        yield note(
            "configuration",
            f"broker {broker} acknowledges from the page cache: a power cut can lose events",
        )
    changed = sorted(entry.name for entry in entries if _overrides_file(entry))
    if changed:
        yield note(
            "configuration",
            f"broker {broker} has configs that were set at run time and override its file: "
            f"{first_few(changed)}",
        )


def _overrides_file(entry: ConfigEntry) -> bool:
    """Whether a config has a dynamic value that differs from its static value.

    Equal values are not reported, because a node copies its static min.insync.replicas into a
    dynamic config by itself. Kafka's feature "eligible leader replicas" requires that dynamic
    config.
    """
    dynamic = (ConfigSource.DYNAMIC_BROKER_CONFIG, ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG)
    if entry.source not in dynamic:
        return False
    beneath = [each.value for each in entry.synonyms if each.source not in dynamic]
    return entry.sensitive or not beneath or beneath[0] != entry.value

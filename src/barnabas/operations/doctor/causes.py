"""Finds the root causes of a running cluster's problems.

These are the conditions that brokers report about themselves, a lost controller, brokers that are
down or unreachable, and wrong clocks. `running.py` reports their effects on partitions.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from math import ceil
from statistics import median_low
from typing import Final, NamedTuple

from barnabas.client.admin.cluster import BrokerDescription
from barnabas.client.node_status import Condition, Trouble
from barnabas.operations.doctor.findings import Finding, Level, error, ok, warning
from barnabas.operations.doctor.survey import SILENT, ClusterFacts
from barnabas.wire.addresses import format_address
from barnabas.wording import IF_MOVED, PAUSED, duration, first_few

MAX_SKEW_MS: Final = 10_000


class _Advice(NamedTuple):
    """The template of the finding for one kind of condition that brokers report.

    In `text`, {who} stands for the reporting brokers, {what} for the condition's subjects (such as
    partitions, directories or addresses), and {detail} for the broker's own description.
    """

    level: Level
    area: str
    text: str
    fix: str


_PASSWORD: Final = (
    "Give that node the user and password that the others know, in the sasl.jaas.config of that "
    "listener, and restart it."
)
_NETWORK: Final = "Look at firewalls, network policies and name resolution between these nodes."
_ADVICE: Final[Mapping[str, _Advice]] = {
    Trouble.LOGIN_FAILS: _Advice(
        Level.ERROR,
        "security",
        "{who} cannot log in to {what}, so a password or certificate between the nodes is "
        "wrong ({detail}).",
        "Compare that listener's sasl.jaas.config, key store and trust store on both nodes.",
    ),
    Trouble.LOGIN_REFUSED: _Advice(
        Level.ERROR,
        "security",
        "{who} refused the login of {what}: wrong user or password ({detail}).",
        _PASSWORD,
    ),
    Trouble.NO_ZOOKEEPER: _Advice(
        Level.ERROR,
        "zookeeper",
        "{who} cannot reach ZooKeeper at {what}. Without it no metadata changes and no leader moves.",
        "Start a majority of ZooKeeper's servers, or repair the network to them.",
    ),
    Trouble.REMOTE_OFF: _Advice(
        Level.ERROR,
        "tiers",
        "{who} has tiered storage off, so it cannot read or expire the old records of {what}.",
        "Set remote.log.storage.system.enable and barnabas.remote.url on it, and restart it.",
    ),
    Trouble.REMOTE_NOT_OURS: _Advice(
        Level.ERROR,
        "tiers",
        "{who} writes and deletes nothing in {what}: {detail}.",
        "Mount the store, or correct barnabas.remote.url. Give a copy of a cluster a copy of the store.",
    ),
    Trouble.REMOTE_FORKED: _Advice(
        Level.ERROR,
        "tiers",
        "{who} deletes nothing in {what}, because it has data of another history: the disks were "
        "rolled back, or a node has run from their snapshot. `{detail}` resumes deletion.",
        "If no other copy of this cluster needs the store, run that command for one broker and "
        "restart it.",
    ),
    Trouble.REMOTE_SHARED: _Advice(
        Level.ERROR,
        "tiers",
        "{who} deletes nothing in {what}, because a copy of this cluster has used it ({detail}).",
        "Stop the copy, or give it its own barnabas.remote.url. Then delete the object in which "
        "this is noted.",
    ),
    Trouble.REMOTE_STORE: _Advice(
        Level.WARNING,
        "tiers",
        "{who} cannot move old segments to {what}, and keeps them on its disk ({detail}).",
        "Look at the store, its credentials and the network to it. Uploads resume by themselves.",
    ),
    Trouble.REMOTE_UNREADABLE: _Advice(
        Level.ERROR,
        "tiers",
        "{who} cannot read old records of {what} from the object store ({detail}).",
        "Bring back the store or the object. If it is lost, delete the records up to its end.",
    ),
    Trouble.COPY: _Advice(
        Level.WARNING,
        "copy",
        f"{{who}} runs on a copy of a node's directory, in {{what}}, so {PAUSED}.",
        IF_MOVED.format("DIR"),
    ),
    Trouble.EXHAUSTED: _Advice(
        Level.ERROR,
        "limits",
        "{who} is out of {what}, and holds back or refuses work ({detail}).",
        "Free some, or raise the limit. The node recovers by itself.",
    ),
    Trouble.DISK_FULL: _Advice(
        Level.ERROR,
        "disk",
        "{who} must refuse writes, because the disk of {what} is full ({detail}).",
        "Delete topics or records, shorten a retention, or enlarge the volume. Writes resume by "
        "themselves.",
    ),
    Trouble.DISK_STALLED: _Advice(
        Level.ERROR,
        "disk",
        "{who} cannot write, because the disk of {what} is stalled ({detail}).",
        "Look at the volume and the kernel's log. Other in-sync replicas take over its partitions.",
    ),
    Trouble.DAMAGED: _Advice(
        Level.ERROR,
        "damage",
        "{who} found damage on the disk in {what} ({detail}).",
        "It is repaired from another replica as soon as one runs. Check the disk's health.",
    ),
    Trouble.NO_COPY: _Advice(
        Level.ERROR,
        "damage",
        "{who} found damage in {what}, and no replica has a good copy ({detail}). Readers get an "
        "error there.",
        "Restore the files from a backup, or give up those offsets: set "
        "unclean.leader.election.enable=true on the topic until the damage is gone.",
    ),
    Trouble.GIVEN_UP: _Advice(
        Level.WARNING,
        "copy",
        "{who} started on files that were copied while their node ran, and records of {what} are not "
        "among them ({detail}). Consumers skip the gaps.",
        "The node's log lists each gap. `barnabas backup create` takes copies without gaps.",
    ),
    Trouble.EMPTIED: _Advice(
        Level.WARNING,
        "disk",
        "{who} found no folder of {what}, and went on without the records ({detail}).",
        "If you have removed it on purpose, this warning ends at the next start. Otherwise stop the "
        "node and put the folder back. If your topic has new records by now, send the old ones with "
        "`barnabas adopt records FOLDER --append` instead.",
    ),
    Trouble.DIVERGED: _Advice(
        Level.ERROR,
        "damage",
        "{who} must keep committed records of {what} that the leader lacks ({detail}). The leader's "
        "disk may be an old copy.",
        "To keep them, stop the other replicas and run `barnabas cluster elect-leaders --unclean "
        "--topic NAME`. To give them up, set unclean.leader.election.enable=true on the topic.",
    ),
    Trouble.CLOCK: _Advice(
        Level.WARNING,
        "clock",
        "{who} must hold back deletion by time: {detail}.",
        "Set the clocks right, and keep them so with NTP.",
    ),
    Trouble.CANNOT_CONNECT: _Advice(
        Level.ERROR,
        "network",
        "{who} cannot connect to {what}, although it runs ({detail}).",
        _NETWORK,
    ),
    Trouble.NOT_REACHED: _Advice(
        Level.WARNING,
        "network",
        "{who} gave up leadership of partitions, because followers on {what} could not reach it.",
        f"{_NETWORK} Then `barnabas cluster elect-leaders` gives them back.",
    ),
    Trouble.CANNOT_REPLICATE: _Advice(
        Level.ERROR,
        "replication",
        "{who} cannot replicate {what} ({detail}).",
        "Look into the leader's log; `barnabas cluster verify` finds a damaged replica.",
    ),
    Trouble.SLOW_DISK: _Advice(
        Level.WARNING,
        "disk",
        "{who} must hold producers back for the disk of {what} ({detail}).",
        "That is normal during a bulk load. Otherwise give the volume more throughput or operations, "
        "or lower the load.",
    ),
    Trouble.SLOW_FOLLOWER: _Advice(
        Level.WARNING,
        "cluster",
        "{who} must hold producers back while {what} copies their records ({detail}).",
        "That is normal during a bulk load. Otherwise look at the follower's network link and disk.",
    ),
    Trouble.DEGRADED_FOLLOWER: _Advice(
        Level.WARNING,
        "cluster",
        "{who} took {what} out of the in-sync replicas, because {detail}.",
        "Repair its network link or its disk. It returns by itself once it has kept up for "
        "replica.lag.time.max.ms.",
    ),
    Trouble.STORE_UNSERVED: _Advice(
        Level.ERROR,
        "events",
        "{who} shares the event store {what} with {detail}, which does not serve stores. If that "
        "leads, calls fail, and producers are let in.",
        "Upgrade that broker, or remove it with `barnabas cluster decommission`.",
    ),
    Trouble.STORE_FAILS: _Advice(
        Level.ERROR,
        "events",
        "{who} cannot index the event store {what}. {detail}",
        "It tries again every second, so remove the cause, or restore the topic from a backup.",
    ),
    Trouble.STORE_INDEXING: _Advice(
        Level.WARNING,
        "events",
        "{who} is building the key index of {what}, and cannot serve it meanwhile ({detail}).",
        "Wait for it. The metric barnabas_events_index_lag shows the progress.",
    ),
    Trouble.STORE_STRAYS: _Advice(
        Level.WARNING,
        "events",
        "{who} found records in the event store {what} that are not their key's next version "
        "({detail}). The store's reads skip them, but consumers get them.",
        "They were written while it was no store, or while Kafka or an older release led it. Make "
        "its consumers skip each record whose header barnabas.version is not the key's next.",
    ),
    Trouble.STRAY: _Advice(
        Level.WARNING,
        "disk",
        "{who} set aside records of {what} that it could neither serve nor safely delete. They take "
        "{space} ({detail}).",
        "The broker's log says why. If you need the records, `barnabas adopt records FOLDER` "
        "sends them to a topic. To free the space, delete the folders whose names end in -stray; the "
        "broker may keep running.",
    ),
    Trouble.REMOTE_STRAY: _Advice(
        Level.WARNING,
        "tiers",
        "{who} found objects of {what}, which the metadata does not know ({detail}).",
        "`barnabas adopt records FOLDER --topic NAME` reads a local copy of a partition's folder into "
        "a topic. If nobody needs the objects, delete them.",
    ),
    Trouble.REMOTE_ABANDONED: _Advice(
        Level.WARNING,
        "tiers",
        "{who} found objects of {what} with records that a rollback or an unclean election has left "
        "behind ({detail}).",
        "`barnabas adopt records FILE... --topic NAME` reads local copies of them into a topic. "
        "`barnabas adopt store --data DIR` and a restart leave them to retention.",
    ),
}
_OTHER: Final = _Advice(Level.WARNING, "cluster", "{who}: {what}: {detail}.", "Look into its log.")


def listed_brokers(ids: Iterable[int]) -> str:
    """Format broker ids for a sentence, such as "broker 1" or "brokers 1, 2"."""
    names = [str(each) for each in sorted(set(ids))]
    return f"broker{'s' * (len(names) > 1)} {first_few(names)}"


def judge_conditions(seen: ClusterFacts) -> Iterator[Finding]:
    """Yield findings for the conditions that brokers report about themselves.

    Brokers that report the same kind of condition for the same subjects share one finding.
    """
    everyone = [*seen.brokers, *seen.fenced]
    running = {f"{b.host}:{b.port}": b.id for b in everyone if b.id in seen.statuses}
    by_kind: dict[str, dict[int, list[Condition]]] = {kind: {} for kind in _ADVICE}
    for broker, status in sorted(seen.statuses.items()):
        for each in status.conditions:
            subject = each.subject
            if subject in running and each.kind in (Trouble.CANNOT_CONNECT, Trouble.LOGIN_FAILS):
                subject = f"broker {running[subject]} at {subject}"
            elif each.kind == Trouble.CANNOT_CONNECT:
                continue  # the target node is down, which is reported separately
            named = Condition(each.kind, subject, each.detail, each.nbytes)
            by_kind.setdefault(each.kind, {}).setdefault(broker, []).append(named)
    for kind, by_broker in by_kind.items():
        advice = _ADVICE.get(kind, _OTHER)
        alike: dict[str, list[int]] = {}
        for broker, conditions in by_broker.items():
            alike.setdefault(first_few(sorted(each.subject for each in conditions)), []).append(
                broker
            )
        for what, brokers in alike.items():
            first = min(by_broker[brokers[0]], key=lambda each: each.subject)
            who = listed_brokers(brokers).capitalize()
            nbytes = sum(each.nbytes for broker in brokers for each in by_broker[broker])
            detail, space = first.detail.rstrip("."), f"{ceil(10 * nbytes / 2**20) / 10:,} MiB"
            text = advice.text.format(who=who, what=what, detail=detail, space=space)
            yield Finding(advice.level, advice.area, text, advice.fix)


def _address(broker: BrokerDescription) -> str:
    return format_address(broker.host, broker.port)


def lacks_controller(seen: ClusterFacts) -> bool:
    """Whether no broker has an active controller, so that the metadata may be out of date."""
    cut_off = bool(seen.statuses) and all(s.controller < 0 for s in seen.statuses.values())
    return isinstance(seen.quorum, str) or (seen.quorum is None and cut_off)


def judge_controller(seen: ClusterFacts) -> Iterator[Finding]:
    """Report a missing controller or a lost quorum, and the brokers that may be down with it."""
    if not lacks_controller(seen):
        if seen.controller < 0:
            yield error("cluster", "No controller is known.", "Look into the logs of the nodes.")
        return
    conditions = [each for status in seen.statuses.values() for each in status.conditions]
    if not any(each.kind == Trouble.NO_ZOOKEEPER for each in conditions):
        yield error(
            "quorum",
            f"{'The quorum is lost: no' if seen.quorum else 'No'} active controller answers. No "
            "leader can move, and what follows may be out of date.",
            "Start a majority of the controllers, or repair the network between them.",
        )
    for broker in seen.brokers:
        if problem := seen.unreachable.get(_address(broker)):
            yield error(
                "cluster",
                f"Broker {broker.id} at {_address(broker)} may be down: {problem}.",
                "Start it. Without a controller it cannot be replaced as a leader.",
            )


def judge_brokers(seen: ClusterFacts, needed: Collection[int]) -> Iterator[Finding]:
    """Report brokers that are down, fenced or unreachable.

    `needed` has the brokers that hold a replica of a partition that is offline or below
    min.insync.replicas. If one of them is down or fenced, that is an error instead of a warning.
    """
    for broker in seen.fenced:
        level = Level.ERROR if broker.id in needed else Level.WARNING
        where = f"Broker {broker.id} at {_address(broker)}"
        status = seen.statuses.get(broker.id)
        if status is None:
            fix = (
                "Start it; if it does not stay up, its log says why. If it is gone for good, "
                f"`barnabas cluster decommission {broker.id}`."
            )
            yield Finding(level, "cluster", f"{where} is down or cut off.", fix)
        elif status.controller < 0:
            text = f"{where} runs, but is cut off from the controller."
            yield Finding(level, "cluster", text, "Repair the network to the controllers.")
        else:
            text = f"{where} runs, but is fenced: it is starting, stopping or overloaded."
            yield Finding(level, "cluster", text, "If that lasts, look into its log.")
    yield from _unregistered(seen, needed)
    for broker in seen.brokers:
        address = _address(broker)
        problem = seen.unreachable.get(address)
        if problem is None:
            yield ok("listeners", f"broker {broker.id} advertises {address}, reachable from here")
        elif not lacks_controller(seen):
            yield _unreachable(seen, broker, problem)


def _unregistered(seen: ClusterFacts, needed: Collection[int]) -> Iterator[Finding]:
    holders = {b for topic in seen.topics for each in topic.partitions for b in each.replicas}
    for broker in sorted(holders - {each.id for each in (*seen.brokers, *seen.fenced)}):
        yield Finding(
            Level.ERROR if broker in needed else Level.WARNING,
            "cluster",
            f"Broker {broker} holds replicas, but is down or was unregistered.",
            f"Start or restart it; if it is gone for good, `barnabas cluster decommission {broker}`.",
        )


def _unreachable(seen: ClusterFacts, broker: BrokerDescription, problem: str) -> Finding:
    address = _address(broker)
    text = (
        f"Clients are told {address} for broker {broker.id}, which cannot be reached from here: "
        f"{problem}."
    )
    if len(seen.brokers) + len(seen.fenced) == 1:
        fix = f"Start it with --advertise {seen.reached}, the address that did answer."
        return error("listeners", text, fix)
    listeners = (
        f"set advertised.listeners (--advertise) of broker {broker.id} to what clients can resolve "
        "and reach."
    )
    if all(_address(each) in seen.unreachable for each in seen.brokers):
        return error("listeners", text, f"No broker can be reached: {listeners}")
    state = "is frozen or behind a firewall" if problem == SILENT else "has just gone down"
    return error("cluster", text, f"It probably {state}. If it is running normally, {listeners}")


def judge_clocks(seen: ClusterFacts) -> Iterator[Finding]:
    """Report nodes whose clocks differ from the median of all nodes' clocks.

    With an even number of nodes, this machine's clock is included to break the tie.
    """
    clocks = {seen.nodes.of(broker): clock for broker, clock in seen.clocks.items()}
    if len(clocks) < 2:
        return
    offsets = [each.ahead_ms for each in clocks.values()]
    usual_ms = median_low(offsets if len(offsets) % 2 else [*offsets, 0])
    slack_ms = MAX_SKEW_MS + max(each.error_ms for each in clocks.values())
    if max(offsets) - min(offsets) <= slack_ms:
        yield ok("clock", f"the brokers' clocks agree within {max(offsets) - min(offsets)} ms")
        return
    for broker, clock in sorted(clocks.items()):
        skew_ms = clock.ahead_ms - usual_ms
        if 2 * abs(skew_ms) > slack_ms:
            yield warning(
                "clock",
                f"The clock of broker {broker} is {duration(abs(skew_ms))} "
                f"{'ahead of' if skew_ms > 0 else 'behind'} the others.",
                "Set it right, and keep it so with NTP. Retention and timestamps depend on it.",
            )

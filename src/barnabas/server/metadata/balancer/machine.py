"""The balancer's state machine: when to plan, and which moves to start, finish or cancel.

| state   | holds while                                                 | running moves |
|---------|-------------------------------------------------------------|---------------|
| off     | the config says so, or a broker is Apache Kafka             | are cancelled |
| waiting | a user's reassignment runs, a broker with replicas is down, | go on         |
|         | the delay has not passed, or a broker's report is missing   |               |
| moving  | the plan has changes left                                   | go on         |
| idle    | otherwise                                                   |               |

A plan is made for four events. After a join or a loss, the cluster is evened out, and the ledger
remembers that until a plan finds nothing to do. A broken rack rule and a full disk are only
repaired. A broker is *lost* if it has been down for `lost_ms`, and no other node is down too:
several are more likely a network or a rack that will be back, and their copies could overload
the rest. The *delay* begins with a join, a broker's return, a new controller and a user's request.

Each tick has three parts. `prepare` does the slow work on the committed image. `decide` turns it
into records, and checks each move against the controller's latest image. It changes nothing, so
that it can be repeated. `committed` then takes note of the started moves.

Invariants:

- A move replaces one replica, and ends in the record that adds the new one to the ISR. So neither
  its end nor its cancellation makes the ISR smaller.
- A move starts only if the target's disk stays below the repair mark, with all moves to it.
- A move starts and goes on only while the reported defaults allow it (`placement/defaults.py`).
  An evening out that they hinder stays due, so it resumes when they are mended.
- The plan is only in memory, and is dropped when a broker, a config or a pin changes, or a disk
  passes the high mark.
"""

from collections import Counter, OrderedDict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from barnabas.placement.defaults import Defaults
from barnabas.placement.disks import marks
from barnabas.placement.planner import next_step
from barnabas.placement.steps import Steps
from barnabas.server.metadata.balancer.ledger import (
    Ledger,
    Move,
    ledger_of,
    named,
    open_brokers,
    running_moves,
    undo,
)
from barnabas.server.metadata.balancer.reports import Report, ReportRequest
from barnabas.server.metadata.balancer.survey import (
    Agenda,
    Census,
    Change,
    Policy,
    defaults_of,
    full_disks,
    make_agenda,
    racks_of,
    take_census,
)
from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
from barnabas.server.metadata.controller.leadership import begin_change, effective_min_isr
from barnabas.server.metadata.controller.partition_change import Election
from barnabas.server.metadata.controller.reassignments import begin_move
from barnabas.server.metadata.image import MetadataImage
from barnabas.wire.balancer import BalancerStatus, MoveStatus
from barnabas.wire.message import Message
from barnabas.wire.partitions import TopicPartition

#: This many partitions move at a time, or one for every two brokers, up to `MOST_MOVES`.
MOVES: Final = 5
MOST_MOVES: Final = 50
#: How many of the plan's changes one tick considers.
CANDIDATES: Final = 200
#: How often each broker reports, without and with moves.
IDLE_REPORT_MS: Final = 15_000
BUSY_REPORT_MS: Final = 1_000
#: A plan that found nothing is not repeated for this long, plus `REST_PER_PARTITION_MS`.
REST_MS: Final = 10_000
REST_PER_PARTITION_MS: Final = 2
#: A move is cancelled if its copy does not grow for this long, plus the throttle's time for
#: `STALL_BYTES`. Otherwise it would keep other moves from starting.
STALL_MS: Final = 300_000
STALL_BYTES: Final = 64 << 20


class Outcome(NamedTuple):
    """What a decision does with the plan's next changes."""

    started: dict[TopicPartition, Move | None]
    """None stands for a change that is void."""
    skipped: dict[TopicPartition, str]
    """The changes that must wait, each with the reason."""


class _Incoming(NamedTuple):
    """Space that is set aside for a move, until its target reports after the move has ended."""

    move: Move
    size: int
    ended_ms: int | None = None


class _Progress(NamedTuple):
    copied: int
    since_ms: int


class Machine:
    """The balancer of one controller, for as long as that is active.

    `down_since` is a live view of when each broker was last seen to go down.
    """

    def __init__(
        self,
        settings: ControllerSettings,
        policy: Policy,
        down_since: Mapping[int, int],
        now_ms: int,
    ) -> None:
        self._settings, self._policy, self._down_since = settings, policy, down_since
        self._began_ms = self._now_ms = self._disturbed_ms = now_ms
        self._reports: dict[int, Report] = {}
        self._defaults = Defaults({}, {})
        self._census, self._census_offset = Census(set(), {}, 0), -1
        self._lost: set[int] = set()
        self._waits_for = "the cluster to settle"
        #: What the plan depends on, apart from the partitions and their sizes.
        self._basis: object = None
        self._agenda: Agenda | None = None
        self._marks = marks(())
        self._planned_offset = -1
        self._planned_lost: set[int] = set()
        self._planned_ms = now_ms
        #: Since when the sizes of all replicas are awaited, if they are.
        self._sizes_wanted_ms: int | None = None
        self._progress: dict[TopicPartition, _Progress] = {}
        self._incoming: list[_Incoming] = []
        self._problems: list[str] = []
        self._hindrance = self._stall = ""
        self._has_moved = False

    # -- events ----------------------------------------------------------------------------------

    def disturb(self, now_ms: int) -> None:
        """Drop the plan and begin the delay."""
        self._disturbed_ms, self._basis = now_ms, None

    def heard(self, broker: int, report: Report | None, now_ms: int) -> ReportRequest | None:
        """Take a heartbeat's report, and return the request for its response."""
        # A report may have been made for another controller, and has that one's time.
        if report is not None and self._began_ms <= report.request.asked_ms <= now_ms:
            self._reports[broker] = report
        last, wanted = self._reports.get(broker), self._sizes_wanted_ms is not None
        busy = self._progress or self._changes or (last and last.local_move)
        age_ms = now_ms - (last.request.asked_ms if last else self._began_ms)
        due = age_ms >= (BUSY_REPORT_MS if busy else IDLE_REPORT_MS)
        if self._policy.off or not (due or (wanted and not self._has_sizes(broker))):
            return None
        return ReportRequest(now_ms, wanted, may_move=not self._waits_for)

    def _has_sizes(self, broker: int) -> bool:
        report, since_ms = self._reports.get(broker), self._sizes_wanted_ms or 0
        return (
            report is not None and report.request.all_sizes and report.request.asked_ms >= since_ms
        )

    @property
    def _changes(self) -> OrderedDict[TopicPartition, Change]:
        return self._agenda.changes if self._agenda else OrderedDict()

    # -- planning --------------------------------------------------------------------------------

    def prepare(self, image: MetadataImage, policy: Policy, now_ms: int) -> Steps[None]:
        """Find out whether to wait, and make a plan if one is needed."""
        self._policy, self._now_ms = policy, now_ms
        self._reports = {b: each for b, each in self._reports.items() if image.cluster.active(b)}
        if policy.off:
            self._basis = self._agenda = None
            return
        if self._census_offset != image.provenance.offset:
            self._census = yield from take_census(image)
            self._census_offset = image.provenance.offset
        self._defaults = defaults_of(image, self._reports)
        self._follow_moves(image)
        self._follow_incoming()
        self._waits_for = self._obstacle(image)
        if self._waits_for or self._basis != self._basis_of(image):
            self._basis, self._agenda, self._sizes_wanted_ms = self._basis_of(image), None, None
        # A plan needs settled replicas and disks, so the running moves end first.
        copying = any(image.topics.by_name[t].partitions[n].leader >= 0 for t, n in self._progress)
        if self._waits_for or copying or self._changes or not self._needs_plan(image):
            return
        if self._sizes_wanted_ms is None:
            self._sizes_wanted_ms = now_ms
        if not self._unreported(image):
            self._agenda = yield from make_agenda(image, policy, dict(self._reports), self._lost)
            self._problems, self._marks = self._agenda.problems, self._agenda.marks
            self._planned_ms, self._planned_offset = now_ms, image.provenance.offset
            self._planned_lost = self._lost
            self._sizes_wanted_ms, self._has_moved = None, False
            if not self._changes:
                self._hindrance = self._stall = ""

    def _basis_of(self, image: MetadataImage) -> object:
        ledger, racks = ledger_of(image), racks_of(image, self._lost)
        members, full = set(ledger.brokers) - self._lost, len(full_disks(self._reports))
        return self._policy, open_brokers(image), racks, members, full, ledger.pins

    def _unreported(self, image: MetadataImage) -> list[int]:
        return [
            b.id for b in image.cluster.brokers.values() if b.active and not self._has_sizes(b.id)
        ]

    def _down(self, image: MetadataImage) -> set[int]:
        return {each for each in self._census.holders if not image.cluster.active(each)}

    def _down_ms(self, broker: int) -> int:
        return self._now_ms - self._down_since.get(broker, self._began_ms)

    def _obstacle(self, image: MetadataImage) -> str:
        """Work out which brokers are lost, and return what must happen before any move starts."""
        policy, down = self._policy, self._down(image)
        self._lost = {each for each in ledger_of(image).lost if not image.cluster.active(each)}
        if image.cluster.nodes.count(away := down - self._lost) > 1:
            return f"{named(away)} to return; it does not replace several at once"
        for broker in away:
            if (left_ms := policy.lost_ms - self._down_ms(broker)) > 0:
                return f"broker {broker} to return, or to count as lost in {left_ms // 1000} s"
        self._lost |= away
        for (topic, index), awaited in self._census.users_moves.items():
            # One that needs a lost broker never ends, and must not hold up the repairs.
            if self._lost.isdisjoint(awaited):
                self._disturbed_ms = self._now_ms
                return f"a user's reassignment of {topic}-{index} to end"
        if (left_ms := self._disturbed_ms + policy.delay_ms - self._now_ms) > 0:
            return f"the cluster to settle, {left_ms // 1000} s more"
        return ""

    def _needs_plan(self, image: MetadataImage) -> bool:
        troubled = (
            ledger_of(image).due
            or self._down(image)
            or full_disks(self._reports)
            or self._census.shares_a_node
        )
        if not troubled and len(set(racks_of(image, self._lost).values())) < 2:
            self._problems, self._sizes_wanted_ms = [], None
            self._hindrance = self._stall = ""
            return False
        if self._agenda is None or self._sizes_wanted_ms is not None:
            return True
        rest_ms = REST_MS + REST_PER_PARTITION_MS * self._census.partitions
        changed = troubled or self._problems or self._hindrance
        return self._now_ms >= self._planned_ms + rest_ms and bool(
            changed or self._planned_offset != image.provenance.offset
        )

    def _follow_moves(self, image: MetadataImage) -> None:
        before, self._progress = self._progress, {}
        for key, move in running_moves(image).items():
            now = _Progress(self._size(image, key, move.target), self._now_ms)
            self._progress[key] = now if before.get(key, (-1,))[0] != now.copied else before[key]
            if self._is_stalled(image, move):
                self._stall = (
                    f"Broker {move.target} made no progress with {move.topic}-{move.partition}, "
                    "so the move was cancelled. Look at that broker's log."
                )

    def _follow_incoming(self) -> None:
        before, self._incoming = self._incoming, []
        for each in before:
            report = self._reports.get(-1 if each.move.target is None else each.move.target)
            if each.ended_ms is None:
                ended_ms = None if each.move.key in self._progress else self._now_ms
                self._incoming.append(each._replace(ended_ms=ended_ms))
            elif report is not None and report.request.asked_ms <= each.ended_ms:
                self._incoming.append(each)

    def _size(self, image: MetadataImage, key: TopicPartition, *brokers: int | None) -> int:
        topic = image.topics.by_name.get(key[0])
        by_id = topic.id if topic else b"", key[1]
        reports = [self._reports[each] for each in brokers if each in self._reports]
        return max((each.sizes.get(by_id, 0) for each in reports), default=0)

    # -- deciding --------------------------------------------------------------------------------

    def decide(self, image: MetadataImage, unreachable: Collection[int] = ()) -> Decision[Outcome]:
        """Record joins, finish or cancel moves, and start the next ones.

        The brokers in `unreachable` accept no connections, so they get no replica or leadership.
        """
        ledger, records, moves = ledger_of(image), list[Message](), list[Move]()
        for move in ledger.moves:
            if not move.is_running(image):
                records += self._elect(image, move) if move.after[0] not in unreachable else ()
            elif self._must_stop(image, move) and (record := undo(image, self._settings, move)):
                records.append(record)
            else:
                moves.append(move)
        outcome = Outcome({}, {})
        if not self._policy.off:
            ledger = self._with_brokers(image, ledger)
            current = self._basis == self._basis_of(image) and not ledger.records(image)
            if self._agenda is not None and current:
                outcome = self._choose(image, moves, unreachable)
                if self._agenda.is_even:
                    ledger = ledger.settled()
        for move in filter(None, outcome.started.values()):
            topic = image.topics.by_name[move.topic]
            partition = topic.partitions[move.partition]
            record = begin_move(
                image, self._settings, topic, move.partition, partition, move.after, False
            )
            assert record is not None
            records.append(record)
            moves.append(move)
            if gone := self._lost.intersection(move.before).difference(move.after, ledger.lost):
                brokers = [each for each in ledger.brokers if each not in gone]
                ledger = ledger._replace(brokers=brokers, lost=sorted({*ledger.lost, *gone}))
                ledger = ledger._replace(due=move.reason, pins=())
        return Decision([*records, *ledger._replace(moves=moves).records(image)], outcome)

    def _with_brokers(self, image: MetadataImage, ledger: Ledger) -> Ledger:
        """Add joins and forget removed brokers. At first, a broker with replicas has not just joined."""
        known = self._census.holders | image.cluster.brokers.keys()
        return ledger._replace(
            brokers=sorted(known.intersection(ledger.brokers or self._census.holders)),
            lost=[b for b in ledger.lost if b in known and not image.cluster.active(b)],
        ).with_joins(image)

    def _elect(self, image: MetadataImage, move: Move) -> Iterator[Message]:
        """Hand a partition to its new preferred leader, once it has all its planned replicas."""
        partition = image.topics.partition(*move.key)
        if partition is None or partition.replicas != tuple(move.after):
            return
        if self._defaults.objection(move.topic, move.before, move.after):
            return
        if move.key not in self._changes and move.after[0] in partition.isr:
            topic = image.topics.by_name[move.topic]
            min_isr = effective_min_isr(image, self._settings, topic)
            change = begin_change(image, partition, min_isr=min_isr, election=Election.PREFERRED)
            if record := change.build(topic.id, move.partition):
                yield record

    def _is_stalled(self, image: MetadataImage, move: Move) -> bool:
        assert move.target is not None
        nodes = image.cluster.nodes
        sharing = len(nodes.brokers_of(nodes.of(move.target)))  # they divide the node's rate
        limit_ms = STALL_MS + 1000 * STALL_BYTES * sharing // self._policy.rate
        progress = self._progress.get(move.key)
        return progress is not None and self._now_ms - progress.since_ms > limit_ms

    def _must_stop(self, image: MetadataImage, move: Move) -> bool:
        policy, target = self._policy, move.target
        assert target is not None
        if policy.off or policy.excludes(move.topic) or self._is_stalled(image, move):
            return True
        if self._defaults.objection(move.topic, move.before, move.after):
            return True
        if not image.cluster.active(target):
            return self._down_ms(target) > policy.delay_ms
        # A lost broker's replicas must not wait behind a long copy that is less urgent.
        if not self._lost <= {*self._planned_lost, *ledger_of(image).lost}:
            return True
        is_full = target in self._reports and self._capacity(target) < 0
        return is_full or target not in open_brokers(image)

    def _capacity(self, broker: int) -> float:
        """The bytes up to the repair mark, on the disk that gets the broker's next replica."""
        report = self._reports.get(broker)
        disks = [each for each in report.disks if not each.cordoned] if report else []
        if not disks:
            return -1
        disk = max(disks, key=lambda each: each.total - each.used - each.deleted)
        return self._marks.repair * disk.total - disk.used - disk.deleted

    def _choose(
        self, image: MetadataImage, running: Sequence[Move], unreachable: Collection[int]
    ) -> Outcome:
        outcome, racks = Outcome({}, {}), racks_of(image, self._lost)
        slots = min(max(MOVES, len(racks) // 2), MOST_MOVES) - len(running)
        busy = {each.key for each in ledger_of(image).moves}
        nodes, incoming = image.cluster.nodes, Counter[int]()
        for each in self._incoming:
            if (target := each.move.target) is not None:
                incoming[nodes.of(target)] += each.size - self._size(image, each.move.key, target)
        for key, change in islice(self._changes.items(), CANDIDATES):
            partition = image.topics.partition(*key)
            if slots <= 0 or key in busy:
                continue
            if partition is None or partition.replicas != change.current:
                outcome.started[key] = None
                continue
            after = next_step(change.current, change.target, racks, nodes)
            if after != change.target:
                barred = self._defaults.barred(key[0], change.current)
                after = tuple(sorted(after, key=barred.__contains__))
            move = Move(*key, change.current, after, change.reason)
            target, behind = move.target, set(after).intersection(move.before) - {*partition.isr}
            node = -1 if target is None else nodes.of(target)
            if partition.leader < 0 or (behind and self._lost.isdisjoint(move.before)):
                outcome.skipped[key] = "its replicas are not all in sync"
            elif objection := self._defaults.objection(key[0], change.current, after):
                outcome.skipped[key] = objection.removesuffix(".")
            elif target in unreachable:
                outcome.skipped[key] = f"broker {target} accepts no connections"
            elif target is not None and self._capacity(target) < incoming[node] + change.size:
                outcome.skipped[key] = f"no disk of broker {target} has space for it"
            else:
                outcome.started[key] = move
                incoming[node] += change.size
                slots -= 1
        return outcome

    def committed(self, outcome: Outcome) -> None:
        """Advance the plan by a decision that has been committed."""
        agenda = self._agenda
        if agenda is None or not (changes := agenda.changes):
            return
        bytes_left = agenda.bytes_left
        for key, move in outcome.started.items():
            change = changes.pop(key)
            bytes_left -= change.bytes_left
            if move is not None:
                self._incoming.append(_Incoming(move, change.size))
                self._has_moved = True
                if move.after != change.target:
                    changes[key] = change._replace(current=tuple(move.after))
                    changes.move_to_end(key, last=False)
                    bytes_left += changes[key].bytes_left
        # What cannot move now is left to the next plan.
        for key, why in outcome.skipped.items():
            bytes_left -= changes.pop(key).bytes_left
            self._hindrance = f"{key[0]}-{key[1]} cannot move now: {why}."
        done = self._has_moved and not changes
        self._agenda = None if done else agenda._replace(bytes_left=bytes_left)

    # -- status ----------------------------------------------------------------------------------

    def status(self, image: MetadataImage) -> BalancerStatus:
        """Describe the state as of the last tick, and the moves that are running in `image`."""
        planned = {each.move.key: each.size for each in self._incoming}
        moves = []
        for key, move in running_moves(image).items():
            size = self._size(image, key, *move.before) or planned.get(key, 0)
            moves.append(MoveStatus(*move, min(size, self._size(image, key, move.target)), size))
        if self._policy.off:
            return BalancerStatus("off", self._policy.off, moves)
        changes, due = self._changes, ledger_of(image).due
        reasons = [each.reason for each in moves] + [c.reason for c in islice(changes.values(), 1)]
        reasons += [each.local_move for each in self._reports.values() if each.local_move]
        problems = [*self._problems, *filter(None, (self._hindrance, self._stall))]
        away = self._down(image) - self._lost
        several = image.cluster.nodes.count(away) > 1
        if several and max(map(self._down_ms, away)) >= self._policy.lost_ms:
            problems.append(f"The replicas of {named(away)} stay. Start or decommission them.")
        waits_for = self._waits_for
        if self._sizes_wanted_ms is not None and (silent := self._unreported(image)):
            overdue = self._now_ms - self._sizes_wanted_ms > 2 * IDLE_REPORT_MS
            if overdue or self._agenda is None:
                waits_for = f"the disk report of {named(silent)}"
            if overdue:
                problems.append(f"No disk report from {named(silent)}: a disk may hang.")
        if reasons:
            state, detail = "moving", "; ".join(list(dict.fromkeys(reasons))[:MOVES])
        elif waits_for or due:
            state = "waiting"
            detail = f"for {waits_for or 'the next plan'}" + (f" ({due})" if due else "")
        else:
            state, detail = "idle", ""
        left = len(changes) + sum((each.topic, each.partition) not in changes for each in moves)
        bytes_left = sum(each.size - each.copied for each in moves)
        bytes_left += self._agenda.bytes_left if self._agenda else 0
        return BalancerStatus(state, detail, moves, left, bytes_left, problems)

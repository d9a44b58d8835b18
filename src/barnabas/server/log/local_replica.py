"""`LocalReplica`: the life cycle of one replica on this node. Pure.

| phase    | its folder                              | next phases            |
|----------|-----------------------------------------|------------------------|
| ABSENT   | none                                    | CREATING, CLOSED, GONE |
| CREATING | a job is making it                      | FRESH, ABSENT          |
| FRESH    | empty; opening it needs no disk access  | OPEN, ABSENT           |
| CLOSED   | found at the start, or closed again     | OPENING, ABSENT        |
| OPENING  | a job is reading it, or recovering it   | OPEN, CLOSED           |
| OPEN     | `log` is its log                        | CLOSED, ABSENT         |
| GONE     | none, and the replica has left for good |                        |

A replica *leaves* when its topic is deleted or it is reassigned, which can happen in any phase. From
then on its name means another `LocalReplica`, which inherits nothing. That one gets no folder until
the first has given up its own and is GONE.

Three conditions keep a replica out of the ISR. Its directory is then reported as lost.

| condition  | because                                       | until                           |
|------------|-----------------------------------------------|---------------------------------|
| incomplete | it has lost committed records                 | it has caught up, or must lead  |
| withdrawn  | it has a `Cause`, or cannot be served at all  | that is over (`withdrawals.py`) |
| broken     | its log has broken an invariant; it withdraws | the next start                  |

Whatever a service knows about a replica is a field here, or is keyed by the object. Only locks on a
name, which their holder releases, are keyed by name.
"""

from collections.abc import Callable, Iterator, Mapping
from enum import Enum, Flag, auto
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.errors import BrokenInvariant
    from barnabas.wire.errors import ErrorCode
    from barnabas.wire.partitions import TopicPartition

Opened = Callable[["Log | None", Exception | None], None]


class Phase(Enum):
    """See the table above."""

    ABSENT = auto()
    CREATING = auto()
    FRESH = auto()
    CLOSED = auto()
    OPENING = auto()
    OPEN = auto()
    GONE = auto()


_NEXT: Final = {
    Phase.ABSENT: (Phase.CREATING, Phase.CLOSED, Phase.GONE),
    Phase.CREATING: (Phase.FRESH, Phase.ABSENT),
    Phase.FRESH: (Phase.OPEN, Phase.ABSENT),
    Phase.CLOSED: (Phase.OPENING, Phase.ABSENT),
    Phase.OPENING: (Phase.OPEN, Phase.CLOSED),
    Phase.OPEN: (Phase.CLOSED, Phase.ABSENT),
    Phase.GONE: (),
}


class Cause(Flag):
    """Why a replica that is being served is withdrawn."""

    DAMAGED = auto()
    STALLED = auto()
    #: The replica gives up only its leadership. This cause ends when another broker leads.
    CANNOT_LEAD = auto()


NO_CAUSE: Final = Cause(0)


class LocalReplica:
    """One replica of one topic's partition, from its assignment to this node until it is gone."""

    def __init__(self, table: LocalReplicas, key: TopicPartition) -> None:
        self._table = table
        self.key = key
        #: None for a folder that was found at the start, until the metadata claims it.
        self.topic_id: bytes | None = None
        self.phase = Phase.ABSENT
        self.left = False
        self.home: LogDirectory | None = None
        self.log: Log | None = None
        #: Callbacks that wait for the job that uses the folder. None if there is no such job.
        self.waiting: list[Opened] | None = None
        #: A recovery or a truncation failed halfway, so the log reopens as after a crash.
        self.interrupted = False
        #: If it is incomplete, its former high watermark (0 if unknown). The checkpoint keeps that.
        self.lacks: int | None = None
        #: The offset at which the log restarted empty in this run, because its folder was missing
        #: and no other replica had its records. Otherwise 0.
        self.emptied_below = 0
        self.broken: BrokenInvariant | None = None
        self.causes = NO_CAUSE
        #: It is withdrawn without being served: it can't be opened yet, or it is broken.
        self.unavailable = False
        #: It is no longer withdrawn, but the metadata still shows its directory as lost.
        self.returning = False
        #: The next report names its directory even if the metadata has that already.
        self.report_again = False
        #: The error of the last attempt to serve it. Clients get that until the next attempt.
        self.refusal: ErrorCode | None = None
        #: The directory that AlterReplicaLogDirs chose before the replica was assigned here.
        self.preferred: LogDirectory | None = None
        #: Its folder is to be created when its predecessor is gone.
        self.awaits_name = False
        self.uncleanable = False
        self.failed_cleanings = 0
        self.clean_after_ms = 0

    @property
    def withdrawn(self) -> bool:
        """Whether this node cannot serve the replica at present."""
        return self.unavailable or bool(self.causes)

    @property
    def held(self) -> bool:
        """Whether a job uses its folder."""
        return self.waiting is not None

    def found_in(self, home: LogDirectory) -> None:
        """Record that the replica's folder was found in `home` at startup."""
        self._enter(Phase.CLOSED, home)

    def begin_creating(self, home: LogDirectory) -> None:
        """Record that a job has begun to create the folder, and hold the folder for it."""
        assert not self.left, f"{self.key} has left"
        self._enter(Phase.CREATING, home)
        self.hold()

    def created(self) -> None:
        """Record that the creation has ended. The folder exists, unless its directory failed."""
        self._enter(Phase.FRESH, self.home)

    def begin_opening(self, *waiting: Opened) -> None:
        """Record that a job has begun to open the log, and hold the folder for it."""
        self._enter(Phase.OPENING, self.home)
        self.hold(*waiting)

    def opened(self, log: Log) -> None:
        """Record that the log is open."""
        self._enter(Phase.OPEN, self.home, log)
        self.interrupted = False

    def closed(self, *, interrupted: bool) -> None:
        """Record that the log could not be opened, or had to be closed."""
        self._enter(Phase.CLOSED, self.home)
        self.interrupted |= interrupted

    def moved_to(self, home: LogDirectory) -> None:
        """Record that the folder has moved to another log directory."""
        assert self.home is not None, f"{self.key} has no folder"
        self.home = self._table._homes[self.key] = home

    def not_created(self) -> None:
        """The folder could not be made, for lack of a resource."""
        assert self.phase is Phase.CREATING, f"{self.key} is {self.phase.name}"
        self._enter(Phase.ABSENT, None)

    def give_up_folder(self) -> None:
        """Detach the folder before it is renamed, and reset all state that describes its files."""
        assert not self.held, f"a job uses the folder of {self.key}"
        self._enter(Phase.ABSENT, None)
        self.interrupted = self.uncleanable = False
        self.failed_cleanings = self.clean_after_ms = 0
        self.broken = None
        self.set_lacks(None)

    def hold(self, *waiting: Opened) -> None:
        """A job uses the folder, which can be neither opened nor given up until `release`."""
        assert not self.held, f"two jobs use the folder of {self.key}"
        self.waiting = list(waiting)

    def release(self) -> list[Opened]:
        """End a `hold`, and return the callbacks that were waiting for it."""
        waiting, self.waiting = self.waiting, None
        assert waiting is not None, f"no job uses the folder of {self.key}"
        return waiting

    def set_lacks(self, committed: int | None) -> None:
        """Mark the replica incomplete until it reaches `committed`, or complete if that is None."""
        self.lacks = committed
        self._table._note_trouble(self)

    def set_broken(self, error: BrokenInvariant) -> None:
        """Record that the log has gone offline because it broke an invariant."""
        assert self.phase is Phase.OPEN, f"{self.key} is {self.phase.name}"
        self.broken = error
        self._table._note_trouble(self)

    def withdraw(self, cause: Cause) -> None:
        """Add a cause for which a replica that is being served must stay out of the ISR."""
        assert cause, "a withdrawal needs a cause"
        self.causes |= cause

    def drop_cause(self, cause: Cause) -> bool:
        """Remove a cause. Returns whether it was the last one, which ends the withdrawal."""
        assert self.causes, f"{self.key} has no cause to drop"
        if remaining := self.causes & ~cause:
            self.causes = remaining
        else:
            self.end_withdrawal()
        return not remaining

    def set_unavailable(self, unavailable: bool) -> None:
        """Withdraw a replica that is not being served, or end that."""
        self.unavailable = unavailable

    def begin_return(self) -> None:
        """Record that the replica can serve, but the metadata still shows its directory as lost."""
        assert not self.withdrawn, f"{self.key} is withdrawn"
        self.returning = True

    def end_return(self, *, report_again: bool) -> None:
        """Record that the metadata shows the replica's real directory again."""
        assert self.returning, f"{self.key} is not returning"
        self.returning = False
        self.report_again |= report_again

    def take_report_again(self) -> bool:
        """Whether the report that is being made must name the directory in any case."""
        again, self.report_again = self.report_again, False
        return again

    def end_withdrawal(self) -> None:
        """Clear the causes of a withdrawal, when the replica returns or stops being served."""
        if self.causes:
            self.causes, self.unavailable = NO_CAUSE, False
        self.returning = False

    def leave(self) -> None:
        """Record that the replica is no longer assigned here. If it has no folder, it is GONE."""
        assert not self.left, f"{self.key} has left already"
        self.left = True
        del self._table._assigned[self.key]
        if self.phase is Phase.ABSENT:
            self.gone()
        else:
            self._table._leaving[self.key] = self

    def gone(self) -> None:
        """Enter GONE after leaving, which frees the folder's name for a successor."""
        assert self.left, f"{self.key} has not left"
        self._enter(Phase.GONE, None)
        self.set_lacks(None)
        if self._table._leaving.get(self.key) is self:
            del self._table._leaving[self.key]

    def _enter(self, phase: Phase, home: LogDirectory | None, log: Log | None = None) -> None:
        table, key = self._table, self.key
        assert phase in _NEXT[self.phase], f"{key} can't go from {self.phase.name} to {phase.name}"
        assert (home is None) == (phase in (Phase.ABSENT, Phase.GONE))
        if self.home is None and home is not None:
            assert key not in table._homes, f"the folder of {key} belongs to another replica"
            table._homes[key] = home
        elif self.home is not None and home is None:
            del table._homes[key]
        if log is not None:
            table._logs[key] = log
        elif self.log is not None:
            del table._logs[key]
        self.phase, self.home, self.log = phase, home, log


class LocalReplicas:
    """Finds this node's replicas by name. Only their transitions change its indexes."""

    def __init__(self) -> None:
        self._assigned: dict[TopicPartition, LocalReplica] = {}
        self._leaving: dict[TopicPartition, LocalReplica] = {}
        self._homes: dict[TopicPartition, LogDirectory] = {}
        self._logs: dict[TopicPartition, Log] = {}
        self._troubled: dict[LocalReplica, None] = {}
        #: The log directory of each folder, including closed and offline ones.
        self.homes: Mapping[TopicPartition, LogDirectory] = self._homes
        #: The log of each open folder.
        self.logs: Mapping[TopicPartition, Log] = self._logs

    def get(self, key: TopicPartition) -> LocalReplica | None:
        """The replica that is currently assigned under this name, if any."""
        return self._assigned.get(key)

    def of(self, key: TopicPartition, topic_id: bytes | None = None) -> LocalReplica:
        """Like `get`, but make the replica if there is none for this topic."""
        replica = self._assigned.get(key)
        if replica is not None and topic_id and replica.topic_id not in (None, topic_id):
            assert replica.home is None, f"{key} has the folder of a topic that was never deleted"
            replica.leave()
            replica = None
        if replica is None:
            replica = self._assigned[key] = LocalReplica(self, key)
        replica.topic_id = topic_id or replica.topic_id
        return replica

    def leaving(self, key: TopicPartition) -> LocalReplica | None:
        """The replica of this name that has left, and is not gone yet."""
        return self._leaving.get(key)

    def on_disk(self, key: TopicPartition) -> LocalReplica | None:
        """The replica whose folder has this name."""
        if key not in self._homes:
            return None
        leaving = self._leaving.get(key)
        return leaving if leaving is not None and leaving.home is not None else self._assigned[key]

    def owner(self, log: Log) -> LocalReplica | None:
        """The replica whose open log this is. None if the log has been closed or deleted."""
        replica = self.on_disk((log.topic, log.partition))
        return replica if replica is not None and replica.log is log else None

    def with_folders(self) -> Iterator[LocalReplica]:
        """The replicas that have a folder, in the order in which they got it."""
        return filter(None, map(self.on_disk, self._homes))

    @property
    def incomplete(self) -> dict[TopicPartition, int]:
        """The incomplete replicas, each with the offset that it must reach."""
        return {each.key: each.lacks for each in self._troubled if each.lacks is not None}

    def is_incomplete(self, key: TopicPartition) -> bool:
        """Whether the replica that this name means now has lost committed records."""
        replica = self._assigned.get(key)
        return replica is not None and replica.lacks is not None

    @property
    def broken(self) -> dict[TopicPartition, BrokenInvariant]:
        """The broken replicas. Their logs stay in `logs`."""
        return {each.key: each.broken for each in self._troubled if each.broken is not None}

    def _note_trouble(self, replica: LocalReplica) -> None:
        if replica.lacks is None and replica.broken is None:
            self._troubled.pop(replica, None)
        else:
            self._troubled[replica] = None

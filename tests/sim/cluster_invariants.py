"""Invariants of the quorum (Q), the metadata (M) and the partitions (P), checked inside the nodes
while a simulated cluster runs. What clients can see is checked by `barnabas.testing.checkers`."""

import asyncio
import logging
from collections.abc import Container, Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from barnabas.records.batch import iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.server.log.names import LOG, STRAY_DIR
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.kraft.quorum_driver import QuorumDriver
from barnabas.server.metadata_store.raft.effects import BecameLeader, HighWatermark, Respond, Send
from barnabas.server.metadata_store.raft.roles import Leader, Resigned, election_of
from barnabas.server.metadata_store.raft.types import matches
from barnabas.testing.checkers import Violation
from barnabas.testing.sim.loop import GATE
from tests.sim.cluster_hosts import SimCluster
from tests.sim.node_host import DATA

UNCLEAN = "unclean"
"""The topic that elects uncleanly, and so may lose what was committed."""
INTERNAL = ("__consumer_offsets", "__transaction_state")
MAX_VIOLATIONS = 20
OF_ONE_HISTORY = ("Q1", "Q2", "Q3", "Q5", "Q7", "M1", "M2", "M3", "M4")
"""Rules that compare with earlier metadata, and so cannot hold across a restore."""


class Invariants:
    """Sees every effect of every quorum node and every image; polls the partitions."""

    def __init__(self, cluster: SimCluster, *, verbose: bool = False) -> None:
        self.cluster = cluster
        self.verbose = verbose
        self.newest = None
        """The committed image with the highest offset so far."""
        self.on_change = lambda _old, _new: None
        """A further check of each change of `newest`."""
        self.counts: dict[str, int] = {}
        """How often each effect was carried out: a run should not be quiet by accident."""
        self._leaders = {}
        self._told = {}
        self._logs = {}
        self._committed = (0, 0)
        self._images = {}
        self._voters = None
        self._restoring = False
        self._evicted_until = {}
        self._watermarks = {}
        self._moved: set[tuple[str, int]] = set()

    def violated(self, rule: str, text: str) -> None:
        found = self.cluster.violations
        if self._restoring and rule in OF_ONE_HISTORY:
            return
        if len(found) < MAX_VIOLATIONS:
            found.append(
                Violation(rule, f"at {self.cluster.world.loop.now_us / 1e6:.3f} s: {text}")
            )

    def say(self, text: str) -> None:
        if self.verbose:
            gate, hosts = GATE.get(), self.cluster.world.hosts.values()
            name = next((host.name for host in hosts if host._gate is gate), "--")
            print(f"{self.cluster.world.loop.now_us / 1e6:8.3f} {name} {text}")

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Put the probes into the classes, and listen to the nodes' log."""
        carry_out, assemble, applied = (
            QuorumDriver._carry_out,
            MetadataLog._assemble,
            MetadataLog.applied,
        )

        def carried_out(driver, effect):
            self._effect(driver.node, effect)
            carry_out(driver, effect)

        def assembled(store, loaded):
            assemble(store, loaded)
            self._logs.setdefault(store.settings.quorum.own, []).append(store._local)
            store._local.static = loaded.static_voters
            store.subscribe(self._published)
            if loaded.election is not None and loaded.election.catching_up:
                self._told.pop(store.settings.quorum.own, None)
            self._image(store, loaded.image)

        def noted(store, image, nbytes, *, whole):
            self._image(store, image)
            applied(store, image, nbytes, whole=whole)

        logger, handler = logging.getLogger("barnabas"), _Listener(self)
        with ExitStack() as stack:
            stack.enter_context(patch.object(QuorumDriver, "_carry_out", carried_out))
            stack.enter_context(patch.object(MetadataLog, "_assemble", assembled))
            stack.enter_context(patch.object(MetadataLog, "applied", noted))
            stack.enter_context(patch.object(logger, "handlers", [handler]))
            stack.enter_context(patch.object(logger, "propagate", False))
            stack.callback(logging.disable, logging.root.manager.disable)
            stack.callback(logger.setLevel, logger.level)
            logging.disable(logging.NOTSET)
            logger.setLevel(logging.INFO if self.verbose else logging.ERROR)
            yield

    # -- the quorum ------------------------------------------------------------------------------

    def _effect(self, node, effect) -> None:
        name = type(effect).__name__
        self.counts[name] = self.counts.get(name, 0) + 1
        if name in ("LeaderChanged", "Truncate", "InstallSnapshot"):
            self.say(f"{name}{tuple(effect)[:2]}")
        if isinstance(effect, Send | Respond):
            self._speaks(node)
        elif isinstance(effect, BecameLeader):
            self._elected(node, effect.epoch)
        elif isinstance(effect, HighWatermark):
            if effect.of_leader < 0:
                self._commits(node, effect.offset)
            elif effect.offset > self._committed[0]:
                self.violated("Q3", f"node {node.own.id} commits {effect.offset} before a leader")

    def all_voters_hold_the_committed(self, *, but) -> bool:
        """Whether every voter other than the machine `but` has synced all committed metadata."""
        newest = {key.id: logs[-1] for key, logs in self._logs.items()}
        others = (self._voters or set()) - {but.id}
        return len(others) > 1 and all(
            _holds(newest[each], *self._committed, durably=True) for each in others
        )

    @contextmanager
    def new_metadata_history(self) -> Iterator[None]:
        """From a restore of the metadata until all nodes agree again."""
        self._restoring = True
        self._moved.add(("volatile", 0))
        yield
        if active := self.cluster.active:
            store, self._voters = active.store, None
            self._leaders, self._told, self._images = {}, {}, {}
            self._committed, self.newest = (store.high_watermark, store.leader_epoch), store.image
            self._restoring = False

    def forget_votes(self, machine) -> None:
        """Its disk went back in time, so Q2 cannot hold for its later messages."""
        self._told = {key: told for key, told in self._told.items() if key.id != machine.id}

    def _speaks(self, node) -> None:
        """Q2: an epoch or a vote that has left a node is never taken back, also across crashes."""
        now = election_of(node.role, node.own)
        before = self._told.get(node.own, now)
        revoted = before.voted not in (None, now.voted) and not isinstance(
            node.role, Leader | Resigned
        )
        same_id = before.voted and now.voted and before.voted.id == now.voted.id
        if now.epoch < before.epoch or (now.epoch == before.epoch and revoted and not same_id):
            self.violated("Q2", f"node {node.own.id} says {now} after {before}")
        self._told[node.own] = now

    def _elected(self, node, epoch: int) -> None:
        if self._leaders.setdefault(epoch, node.own) != node.own:
            self.violated("Q1", f"epoch {epoch} has leaders {self._leaders[epoch]} and {node.own}")
        if epoch > self._committed[1] and not _holds(node.log, *self._committed, durably=False):
            self.violated("Q5", f"node {node.own.id} leads {epoch} without {self._committed}")
        if not _voters_of(node.log).contains(node.own):
            self.violated("Q7", f"node {node.own.id} leads {epoch} and is no voter")

    def _commits(self, node, offset: int) -> None:
        """Q3: a majority of the log's newest voters has it on disk. Q7: they change one by one."""
        voters = _voters_of(node.log).voters
        holders = [
            voter_id
            for voter_id, voter in voters.items()
            if any(
                _holds(log, offset, node.epoch, durably=True)
                for key, logs in self._logs.items()
                if matches(voter.key, key)
                for log in logs
            )
        ]
        if 2 * len(holders) <= len(voters):
            self.violated("Q3", f"{offset} is committed, held by {holders} of {list(voters)}")
        if offset > self._committed[0]:
            self._committed = (offset, node.epoch)
            if self._voters is not None and len(self._voters ^ voters.keys()) > 1:
                self.violated("Q7", f"the voters go from {self._voters} to {list(voters)}")
            self._voters = set(voters)

    # -- the metadata ----------------------------------------------------------------------------

    def _image(self, store, image) -> None:
        """M1, M2, Q4: all nodes have the same image at the same offset, and only committed ones."""
        who, offset = store.settings.quorum.own.id, image.provenance.offset
        if offset >= self._committed[0]:
            self.violated("M2", f"node {who} applies {offset}, committed is {self._committed}")
        first = self._images.setdefault(offset, image)
        if _comparable(first) != _comparable(image):
            self.violated("M1", f"node {who} has another image at {image.provenance}")
        if self.newest is None or offset > self.newest.provenance.offset:
            if self.newest is not None and self.newest.topics is not image.topics:
                self._partition_states(self.newest, image)
            self.on_change(self.newest or image, image)
            self.newest = image

    def _published(self, old, new, delta) -> None:
        if delta.image[1:] != old[1:] or _comparable(delta.apply(new.provenance)) != _comparable(
            new
        ):
            self.violated("M1", f"the delta to {new.provenance} does not give that image")

    def _partition_states(self, old, new) -> None:
        for topic in old.topics.by_id.values():
            if topic.id not in new.topics.by_id:  # a node that was down finds strays of that name
                self._moved.update((topic.name, number) for number in topic.partitions)
        for topic in new.topics.by_id.values():
            before = old.topics.by_id.get(topic.id)
            for number, state in topic.partitions.items():
                former = before.partitions.get(number) if before else None
                if state == former:
                    continue
                where = f"{topic.name}-{number} {state._replace(directories=())}"
                self.say(f"{topic.name}-{number} leader {state.leader}/{state.leader_epoch} "
                         f"replicas {state.replicas} isr {state.isr} elr {state.elr} {state.last_known_elr}")  # fmt: skip
                isr, elr = set(state.isr), set(state.elr)
                if (
                    not isr | elr <= set(state.replicas)
                    or isr & elr
                    or state.leader not in {-1, *isr}
                ):
                    self.violated("M3", where)
                if any(
                    new.cluster.brokers[each].fenced
                    for each in isr - set(former.isr if former else ())
                ):
                    self.violated("M3", f"a fenced broker joins the ISR of {where}")
                if former is None and topic.name in INTERNAL and len(state.replicas) != 3:
                    self.violated("M6", f"fewer replicas than configured: {where}")
                if former is not None:
                    if former.replicas != state.replicas:
                        self._moved.add((topic.name, number))
                    new_leader = state.leader != former.leader
                    if (
                        state.leader_epoch < former.leader_epoch + new_leader
                        or state.partition_epoch <= former.partition_epoch
                    ):
                        self.violated("M4", f"{where} follows {former}")

    # -- the partitions --------------------------------------------------------------------------

    async def poll(self) -> None:
        """Until cancelled."""
        while True:
            await asyncio.sleep(0.05)
            running = [m for m in self.cluster.brokers if m.up and m.host.is_alive]
            held = [(m, p) for m in running for p in m.node.broker.partitions if not p.gone]
            for machine in running:
                self.check_lease(machine)
            for _, hosted in held:
                key = (hosted.topic_id, hosted.index)
                known = self._watermarks.get(key, 0)
                self._watermarks[key] = max(known, hosted.replica.high_watermark)
            for machine, hosted in held:
                if hosted.log.access.serves and hosted.log.offline is None:
                    self._replica(machine, hosted)

    def evicted(self, machine) -> None:
        """Its registration was removed by force, not for silence. Its lease must run out in a term."""
        self._evicted_until[machine.id] = asyncio.get_running_loop().time() + 2

    def check_lease(self, machine) -> None:
        """A broker that was fenced for silence acknowledges only what is committed."""
        registered = self.newest and self.newest.cluster.brokers.get(machine.id)
        if self._restoring or not (machine.up and registered and registered.fenced):
            return
        if machine.host._gate.paused or self.cluster.world.plan.refuse_rate:
            return  # a port that refuses gets a live broker fenced at once
        if asyncio.get_running_loop().time() < self._evicted_until.get(machine.id, 0):
            return
        if machine.node._replica_manager.lease.held():
            self.violated("lease", f"{machine.name} is fenced, and holds its lease")

    def _replica(self, machine, hosted) -> None:
        log, replica = hosted.log, hosted.replica
        where = f"{hosted.topic}-{hosted.index} on {machine.name}"
        if not log.log_start_offset <= replica.high_watermark <= log.end_offset:
            ends = (log.log_start_offset, replica.high_watermark, log.end_offset)
            self.violated("P9", f"{where}: start, high watermark and end are {ends}")
        if self._restoring:
            return
        topic = self.newest.topics.by_id.get(hosted.topic_id)
        registered = self.newest.cluster.brokers.get(machine.id)
        if topic is None or topic.name == UNCLEAN or registered.epoch != machine.node.broker_epoch:
            return
        state = topic.partitions[hosted.index]
        committed = self._watermarks[hosted.topic_id, hosted.index]
        if machine.id in (*state.isr, *state.elr) and log.end_offset < committed:
            self.violated("P2", f"{where} may be elected, ends at {log.end_offset} < {committed}")
        if replica.is_leader and replica.leader_epoch == state.leader_epoch:
            counted = {*replica.isr, *(replica.proposed_isr or ())}
            if not counted >= set(state.isr):
                self.violated("P3", f"{where} counts {counted}, the ISR is {state.isr}")

    def unequal_replicas(self, expiring: Container[str]) -> str:
        """P5, P11: replicas are the same bytes. Only retention lets them start at different offsets.

        Coordinators write when their timers say so, so the ends of the internal topics may differ.
        """
        for topic in self.newest.topics.by_id.values():
            for number, state in topic.partitions.items():
                name = f"{topic.name}-{number}"
                copies = {
                    each: stored_batches(self.cluster[each], topic.name, number)
                    for each in state.isr
                }
                start, end = 0, 2**63
                if topic.name in expiring:
                    start = max((min(copy) for copy in copies.values() if copy), default=0)
                if topic.name in INTERNAL:
                    end = min(max(copy, default=-1) for copy in copies.values() or [()])
                parts = [{o: b for o, b in c.items() if start <= o <= end} for c in copies.values()]
                offsets = sorted({offset for part in parts for offset in part})
                if odd := [o for o in offsets if len({part.get(o) for part in parts}) > 1]:
                    sizes = {each: len(copy.get(odd[0], b"")) for each, copy in copies.items()}
                    return f"the replicas of {name} differ at {odd[:5]}; bytes there: {sizes}"
        return ""

    def check_disks(self, expiring: Container[str] = ()) -> None:
        """Of caught-up nodes. P8: no replica that never moved was set aside as a stray."""
        if unequal := self.unequal_replicas(expiring):
            self.violated("P5", unequal)
        for topic in self.newest.topics.by_id.values():
            for number, state in topic.partitions.items():
                name = f"{topic.name}-{number}"
                for each in state.replicas if (topic.name, number) not in self._moved else ():
                    names = self.cluster[each].host.disk.list_dir(DATA)
                    if any(n.startswith(f"{name}.") and n.endswith(STRAY_DIR) for n in names):
                        self.violated("P8", f"node {each} set its replica of {name} aside")


class _Listener(logging.Handler):
    def __init__(self, invariants: Invariants) -> None:
        super().__init__()
        self._invariants = invariants

    def emit(self, record: logging.LogRecord) -> None:
        self._invariants.say(self.format(record))
        if record.exc_info and record.levelno >= logging.ERROR:
            self._invariants.violated("bug", self.format(record)[-1500:])


def _voters_of(local):
    return local.history.latest.voters(local.static)


def _holds(local, end: int, epoch: int, *, durably: bool) -> bool:
    """Whether a log has the record below `end` that the leader of `epoch` wrote."""
    snapshot = local.latest_snapshot
    if end == 0 or (snapshot is not None and snapshot.offset >= end):
        return True
    reached = local.log.durable_offset if durably else local.log.end_offset
    return reached >= end and local.log.epochs.epoch_for_offset(end - 1) == epoch


def _comparable(image):
    return image._replace(provenance=image.provenance[:2], topics=image.topics.by_id)


def stored_batches(machine, topic: str, number: int) -> dict[int, bytes]:
    """A replica's batches by base offset, from its segments and its journal."""
    in_segments = _batches(machine.host.disk, f"{topic}-{number}")
    return in_segments | _only_in_journal(machine, topic, number)


def _only_in_journal(machine, topic: str, number: int) -> dict[int, bytes]:
    log = machine.node._manager.logs.get((topic, number)) if machine.up else None
    data = b"" if log is None else log.unstored()
    return {h.base_offset: data[at : at + h.size] for at, h in iter_batches(data)}


def _batches(disk, partition: str) -> dict[int, bytes]:
    found = {}
    path = f"{DATA}/{partition}"
    for name in disk.list_dir(path) if disk.exists(path) else ():
        if name.endswith(LOG):
            file = disk.open(f"{path}/{name}")
            data = file.pread(file.size(), 0)
            file.close()
            try:
                found |= {h.base_offset: data[at : at + h.size] for at, h in iter_batches(data)}
            except CorruptRecord:
                found[int(name.removesuffix(LOG))] = data
    return found

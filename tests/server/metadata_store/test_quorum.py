"""The metadata quorum of real nodes in a calm simulated world: one story for each rule."""

import asyncio
import json

import pytest

from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.features import METADATA_VERSION
from barnabas.server.metadata.record_types import ConfigRecord, FeatureLevelRecord
from barnabas.server.metadata.snapshot import write_snapshot
from barnabas.server.metadata_store.kraft.metadata_files import (
    BOOTSTRAP_SNAPSHOT,
    write_snapshot_file,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_quorum_request import (
    DescribeQuorumRequest,
    PartitionData,
    TopicData,
)
from barnabas.wire.messages.describe_quorum_response import DescribeQuorumResponse
from tests.server.metadata_store.stories import GROUP, SNAPSHOTS, THREE, Story
from tests.sim import cluster_hosts
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, METADATA
from tests.sim.node_host import CONTROLLER_PORT

pytestmark = pytest.mark.simulated


def quorum_state(machine) -> dict:
    file = machine.host.disk.open(f"{METADATA}/quorum-state")
    return json.loads(file.pread(file.size(), 0))


@pytest.mark.parametrize("dynamic", [False, True])
def test_a_new_quorum_elects_at_once_and_observers_follow(dynamic) -> None:
    @Story((*THREE, BROKER), dynamic=dynamic)
    async def _(s: Story) -> None:
        await s.up()
        assert s.now_ms < 1_000
        await s.put("k")
        await s.healthy()
        assert [s.names(m) for m in s.machines] == [{"k"}] * 4
        assert {m.store.controller.node_id for m in s.machines} == {s.active.id}
        assert {m.store.kraft_version for m in s.machines} == {int(dynamic)}
        assert s[4].store.state == "observer"
        request = DescribeQuorumRequest([TopicData("__cluster_metadata", [PartitionData(0)])])
        told = await s.ask(s.operator.ask(request, DescribeQuorumResponse))
        partition = told.topics[0].partitions[0]
        assert [v.replica_id for v in partition.current_voters] == [1, 2, 3]
        assert [o.replica_id for o in partition.observers] == [4]
        assert [n.listeners[0].port for n in told.nodes] == [CONTROLLER_PORT] * 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("end", "within_ms"), [("kill", 200), ("stop", 200), ("power_loss", 2_000)]
)
def test_a_leader_is_replaced_within_the_expected_time(end, within_ms) -> None:
    """Only a silent end takes the fetch timeout."""

    @Story((*THREE, BROKER))
    async def _(s: Story) -> None:
        await s.up()
        for _ in range(3):
            old, began = s.active, s.now_ms
            await old.stop() if end == "stop" else getattr(old, end)()
            await s.other_leader(old)
            assert s.now_ms - began < within_ms
            assert await s.until(lambda: s[4].store.controller.node_id == s.active.id, 3)
            old.start()
            await s.healthy()


def test_a_leader_whose_disk_hangs_is_replaced_within_four_seconds() -> None:
    @Story(THREE)
    async def _(s: Story) -> None:
        await s.up()
        old, began = s.active, s.now_ms
        old.host.disk.faults.stall_us = 40_000_000
        await s.put("k")  # the two followers commit it
        await s.other_leader(old)
        assert 3_000 <= s.now_ms - began < 4_000


def test_a_follower_that_was_cut_off_does_not_disturb_the_leader() -> None:
    @Story(THREE)
    async def _(s: Story) -> None:
        await s.up()
        leader, epoch = s.active, s.active.store.leader_epoch
        s.isolate(s.followers()[0])
        await asyncio.sleep(10)
        s.world.network.heal()
        await s.put("k")
        await s.healthy()
        assert (s.active, leader.store.leader_epoch) == (leader, epoch)


def test_a_deposed_leader_fails_its_waiters_and_publishes_nothing_of_theirs() -> None:
    @Story(THREE)
    async def _(s: Story) -> None:
        await s.up()
        old = s.active
        s.isolate(old)
        await asyncio.sleep(0.6)  # the parked fetches are answered: nothing more is on its way
        waiting = s.put("lost")
        await s.other_leader(old)
        await s.put("kept")
        s.world.network.heal()
        await s.healthy()
        with pytest.raises(KafkaError) as caught:
            await waiting
        assert caught.value.code is ErrorCode.NOT_CONTROLLER
        assert s.names(old) == {"kept"}
        assert s.invariants.counts["Truncate"] == 1


@pytest.mark.slow
def test_a_node_far_behind_gets_a_snapshot_and_publishes_the_difference() -> None:
    @Story((*THREE, BROKER), SNAPSHOTS)
    async def _(s: Story) -> None:
        await s.up()
        late, changed = s.followers()[0], []
        late.store.subscribe(lambda _old, _new, delta: changed.append(delta.configs))
        s.isolate(late)
        for number in range(40):
            await s.put(str(number))
        s.world.network.heal()
        await s.healthy()
        assert s.invariants.counts["InstallSnapshot"] >= 1
        assert len(s.names(late)) == 40
        assert max(len(c.changed[GROUP, "g"].changes) for c in changed if c) > 20
        await late.stop()
        late.start()
        await s.healthy()


def test_the_first_image_is_published_whole_and_only_when_it_has_caught_up() -> None:
    @Story(THREE, {"controller.quorum.fetch.max.bytes": "1"})
    async def _(s: Story) -> None:
        await s.up()
        late = s.followers()[0]
        late.kill()
        for number in range(20):
            await s.put(str(number))
        s.isolate(late)
        late.start()
        assert await s.until(lambda: late.store)
        seen = []
        late.store.subscribe(lambda old, *_: seen.append((old.provenance.offset, s.names(late))))
        await asyncio.sleep(1)
        assert late.store.image.provenance.offset == -1
        s.world.network.heal()
        await s.healthy()
        assert (seen[0][0], len(seen[0][1])) == (-1, 20)


def flip_a_bit(machine, suffix: str) -> None:
    disk = machine.host.disk
    name = max(n for n in disk.list_dir(METADATA) if n.endswith(suffix))
    disk.flip_bit(f"{METADATA}/{name}", disk.file_size(f"{METADATA}/{name}") - 5, 0)


@pytest.mark.parametrize("loss", ["disk", "log", "log after a stop", "snapshot"])
@pytest.mark.slow
def test_a_voter_that_lost_records_does_not_vote_until_it_has_them_again(loss) -> None:
    @Story(THREE, SNAPSHOTS if loss == "snapshot" else None)
    async def _(s: Story) -> None:
        await s.up()
        leader, (forgetful, behind) = s.active, s.followers()
        behind.kill()
        await s.put("acknowledged")
        await asyncio.sleep(1)
        await forgetful.stop() if loss == "log after a stop" else forgetful.kill()
        leader.kill()
        if loss == "disk":
            forgetful.erase()
            forgetful.format()
        else:
            flip_a_bit(forgetful, ".checkpoint" if loss == "snapshot" else ".log")
        forgetful.start()
        behind.start()
        await asyncio.sleep(5)
        forgetful.kill()
        forgetful.start()
        assert not await s.until(lambda: s.active, 10)
        leader.start()
        await s.healthy()
        assert s.names(forgetful) == {"acknowledged"}
        await asyncio.sleep(0.1)
        assert "catchingUp" not in quorum_state(forgetful)
        leader.kill()
        await s.other_leader(leader)


def test_a_quorum_that_lost_a_majority_of_its_logs_starts_from_a_copy() -> None:
    @Story(THREE)
    async def _(s: Story) -> None:
        await s.up()
        await s.put("k")
        survivor, lost = s.active, s.followers()
        for machine in lost:
            machine.kill()
        await survivor.stop()
        source = survivor.host.disk
        for machine in lost:
            machine.erase()
            machine.format()
            machine.host.disk.make_dirs(METADATA)
            for path in (f"{METADATA}/{name}" for name in source.list_dir(METADATA)):
                data = source.open(path).pread(source.file_size(path), 0)
                machine.host.disk.open(path, create=True).pwritev([data], 0)
        for machine in s.machines:
            machine.start()
        await s.healthy()
        assert [s.names(machine) for machine in s.machines] == [{"k"}] * 3


def test_a_replaced_disk_is_no_voter_and_replaces_its_entry_by_itself() -> None:
    @Story(THREE, dynamic=True)
    async def _(s: Story) -> None:
        await s.up()
        replaced, other = s.followers()
        replaced.erase()
        replaced.format()
        replaced.start()
        await s.healthy()
        other.kill()
        waiting = s.put("k")
        await asyncio.sleep(1)
        assert not waiting.done()
        other.start()
        await waiting
        await replaced.stop()
        replaced.overrides["controller.quorum.auto.join.enable"] = "true"
        replaced.start()
        await s.healthy()
        assert await s.until(lambda: s.active.store.voters.contains(s.key(replaced)))
        other.kill()
        await s.put("with the new disk")


def test_a_single_node_grows_to_three_voters_and_leaves() -> None:
    @Story((BOTH, CONTROLLER, CONTROLLER), dynamic=True, voters=0)
    async def _(s: Story) -> None:
        servers = "controller.quorum.bootstrap.servers"
        s[1].overrides[servers] = f"{s[1].host.address}:{CONTROLLER_PORT}"
        s[1].start()  # never formatted: a static quorum of one
        assert await s.until(lambda: s[1].up)
        await s.put("from the start")
        await s[1].stop()
        del s[1].overrides[servers]
        s[1].start()
        assert await s.until(lambda: s[1].up)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(cluster_hosts, "CLUSTER_ID", s[1].node.cluster_id)
            for machine in s.machines[1:]:
                machine.format()
                machine.start()
            await s.healthy()
            refused = await s.add(s[2])
            assert refused.error_code == ErrorCode.UNSUPPORTED_VERSION
            assert "kraft.version" in refused.error_message
            assert (await s.upgrade()).error_code == ErrorCode.NONE
            assert [(await s.add(m)).error_code for m in s.machines[1:]] == [0, 0]
            assert s.voter_ids() == [1, 2, 3]
            assert (await s.ask(s.operator.remove_voter(s.key(s[1])))).error_code == ErrorCode.NONE
        await s.other_leader(s[1])
        await s.healthy()
        assert (s.voter_ids(), s[1].store.state) == ([2, 3], "observer")
        assert s.names(s.active) == {"from the start"}


def test_static_voters_become_dynamic_once_all_have_reported() -> None:
    @Story((BOTH, CONTROLLER, CONTROLLER), {"barnabas.quorum.bootstrap": "majority"})
    async def _(s: Story) -> None:
        s.format()
        s[1].start()
        s[2].start()
        assert await s.until(lambda: s[1].up and s[2].up)
        refused = await s.upgrade()
        assert refused.error_code == ErrorCode.INVALID_UPDATE_VERSION
        assert "voter 3" in refused.error_message
        s[3].start()
        await s.healthy()
        await asyncio.sleep(1)
        assert (await s.upgrade()).error_code == ErrorCode.NONE
        await s.healthy()
        for machine in s.machines:
            assert [v.key for v in machine.store.voters.voters.values()] == list(
                map(s.key, s.machines)
            )
        old = s.active
        old.kill()
        await s.other_leader(old)


def test_refused_voter_changes_report_the_reason() -> None:
    @Story((BOTH, CONTROLLER, CONTROLLER, CONTROLLER), dynamic=True, voters=3)
    async def _(s: Story) -> None:
        await s.up()
        operator, keys = s.operator, {m: s.key(m) for m in s.machines}

        async def refusal(work):
            answer = await s.ask(work)
            return ErrorCode(answer.error_code).name, answer.error_message

        code, text = await refusal(operator.add_voter(s[2], bytes([9]) * 16))
        assert (code, "remove the voter" in text) == ("DUPLICATE_VOTER", True)
        code, text = await refusal(operator.add_voter(s[4], bytes([9]) * 16))
        assert (code, "has not caught up" in text) == ("REQUEST_TIMED_OUT", True)
        code, text = await refusal(operator.add_voter(s[4], bytes(16)))
        assert code == "INVALID_REQUEST"
        code, text = await refusal(operator.remove_voter(keys[s[4]]))
        assert (code, "The voters are 1 (" in text) == ("VOTER_NOT_FOUND", True)
        down = s[3] if s.active is not s[3] else s[2]
        down.kill()
        await asyncio.sleep(3)
        code, text = await refusal(operator.remove_voter(keys[s[1]]))
        assert (code, "no majority" in text) == ("REQUEST_TIMED_OUT", True)
        assert (await refusal(operator.remove_voter(keys[down])))[0] == "NONE"


def test_a_voter_that_moves_to_another_port_is_found_there() -> None:
    @Story(THREE, dynamic=True)
    async def _(s: Story) -> None:
        await s.up()
        mover = s.followers()[0]
        await mover.stop()
        mover.overrides["listeners"] = f"CONTROLLER://{mover.host.address}:9999"
        mover.start()
        assert await s.until(lambda: s.active.store.voters.endpoints(mover.id)[0].port == 9999)


def test_a_node_of_another_cluster_stops_with_an_error_and_the_others_keep_running(
    monkeypatch,
) -> None:
    @Story(THREE, {"barnabas.quorum.bootstrap": "majority"})
    async def _(s: Story) -> None:
        s[1].format()
        s[2].format()
        monkeypatch.setattr(cluster_hosts, "CLUSTER_ID", "b3RoZXItY2x1c3Rlci0tLQ")
        s[3].format()
        s[3].may_fail = True
        for machine in s.machines:
            machine.start()
        assert await s.until(lambda: s[3].failure and s[1].up and s[2].up)
        assert "belongs to another cluster" in s[3].failure


@pytest.mark.parametrize("level", [27, 34])
def test_first_records_in_the_bootstrap_snapshot_as_kafka_4_4_writes_them(level) -> None:
    @Story((CONTROLLER,))
    async def _(s: Story) -> None:
        s.format()
        records = [FeatureLevelRecord(METADATA_VERSION, level)]
        batches = write_snapshot(
            records, epoch=0, metadata_version=27, last_contained_timestamp_ms=0, now_ms=0
        )
        s[1].host.disk.make_dirs(METADATA)
        write_snapshot_file(s[1].host.disk, METADATA, BOOTSTRAP_SNAPSHOT, batches, "x")
        s[1].may_fail = True
        s[1].start()
        assert await s.until(lambda: s[1].up or s[1].failure)
        if level == 27:
            assert s[1].store.image.features.levels() == {METADATA_VERSION: 27}
        else:
            assert "metadata.version 34" in s[1].failure


def test_metadata_is_committed_while_the_threads_for_data_are_all_busy() -> None:
    @Story((BOTH,))
    async def _(s: Story) -> None:
        await s.up()

        def slow_sync() -> None:
            s[1].host.disk.elapsed_us += 5_000_000

        async def occupy() -> None:
            for _ in range(8):
                s[1].host.ports.executor.submit(slow_sync, lambda *_: None)

        await s[1].host.spawn(occupy())
        began = s.now_ms
        await s.put("k")
        assert s.now_ms - began < 100


def test_an_urgent_change_overtakes_a_large_one() -> None:
    @Story(THREE)
    async def _(s: Story) -> None:
        await s.up()
        leader, decided_on = s.active, []

        async def slowly(steps):
            try:
                while True:
                    await asyncio.sleep(0.01)
                    next(steps)
            except StopIteration as done:
                return done.value

        def large(image):
            decided_on.append(set(image.configs.of(GROUP, "g")))
            return Decision([ConfigRecord(GROUP, "large", str(n), "v") for n in range(600)], None)

        waiting = leader.host.spawn(leader.store.submit(large, slowly))
        await asyncio.sleep(0.05)
        urgent = Decision([ConfigRecord(GROUP, "g", "urgent", "v")], None)
        await leader.host.spawn(leader.store.submit(lambda _: urgent, urgent=True))
        assert not leader.store.image.configs.of(GROUP, "large")
        await waiting
        await s.healthy()
        assert decided_on == [set(), {"urgent"}]
        assert all(len(m.store.image.configs.of(GROUP, "large")) == 600 for m in s.machines)

"""A group's offset lasts as long as its records, unless memory is short or a config says less."""

import pytest

from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import offset_commit_request as committing
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from tests.server.calm import calm
from tests.server.config.group_requests import commit, committed, find
from tests.server.other_broker import TOPIC, configure
from tests.server.storage.replicated import EAGER

pytestmark = pytest.mark.simulated

DAY = 86_400_000
SETTINGS = EAGER | {"barnabas.clock.jump.hold.ms": "0", "offsets.topic.num.partitions": "3"}


async def rest(s, days):
    s.node.host.ports.clock.skew_ms += days * DAY
    await s.sleep(4_000)


@pytest.mark.parametrize("explicit", [False, True])
def test_an_offset_expires_when_its_record_is_deleted(explicit):
    async def scenario(s):
        await s.create("t", retention_ms="-1")
        await s.produce("t", s.batch(b"read", b"unread"))
        await find(s)
        await commit(s, 1)
        await rest(s, 8)
        await s.restart()
        await rest(s, 100)
        assert await committed(s) == (-1 if explicit else 1)
        await configure(s, TOPIC, "t", {"retention.ms": DAY})
        await rest(s, 0)
        assert await committed(s) == -1

    calm(scenario, SETTINGS | ({"offsets.retention.minutes": "10080"} if explicit else {}))


def test_the_longest_unused_groups_make_way_but_recent_ones_do_not(caplog):
    async def commit_for(s, group):
        part = committing.OffsetCommitRequestPartition(0, 0, -1, "")
        topic = committing.OffsetCommitRequestTopic("t", s.ids["t"], [part])
        request = committing.OffsetCommitRequest(group, topics=[topic])
        response = await s.ask(request, OffsetCommitResponse)
        await s.sleep(10)
        return response.topics[0].partitions[0].error_code

    def groups(s):
        shards = s.broker.coordinators.groups.runtime.shards
        return sorted(name for shard in shards for name in shard.state.offsets.group_ids())

    async def scenario(s):
        await s.create("t")
        await find(s)
        old = [f"old-{n:02}" for n in range(30)]
        for name in old:
            assert not await commit_for(s, name)
        await rest(s, 8)
        assert groups(s) == old
        new = [f"recent-{n:02}" for n in range(60)]
        for name in new[:20]:
            assert not await commit_for(s, name)
        kept = groups(s)[:-20]
        assert 0 < len(kept) < len(old)
        assert kept == old[-len(kept) :]
        assert "longest unused groups lose theirs" in caplog.text
        assert "'old-00'" in caplog.text
        errors = [await commit_for(s, name) for name in new[20:]]
        await rest(s, 0)
        assert errors[-1] == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert groups(s) == new[: 20 + errors.count(0)]

    calm(scenario, SETTINGS | {"barnabas.group.offsets.max.bytes": "100000"})

"""Which acquired offsets become events, gaps or releases; and the settings."""

import random
import re

import pytest

from barnabas import ShareConsumer
from barnabas.client.share.records import GAP, RELEASE, Unpacker, merged
from barnabas.records.builder import build_batch
from barnabas.wire.messages.share_fetch_response import AcquiredRecords


def batch(base, size):
    data = build_batch([(None, b"%d" % (base + n), 1, ()) for n in range(size)])
    data[:8] = base.to_bytes(8)
    return bytes(data)


def spread(ranges):
    return {at: kind for first, last, kind in ranges for at in range(first, last + 1)}


def test_each_acquired_offset_is_an_event_a_gap_or_released(seed):
    rng = random.Random(seed)
    for _ in range(200):
        data, stored, end = b"", set(), 0
        for _ in range(rng.randrange(4)):
            base, size = end + rng.choice([0, 0, 3]), rng.randint(1, 5)
            data, end = data + batch(base, size), base + size
            stored |= set(range(base, end))
        counts = {at: rng.choice([1, 1, 2]) for at in range(end + 3) if rng.random() < 0.8}
        ranges = merged((at, at, count) for at, count in counts.items())
        assert spread(ranges) == counts
        found = Unpacker(1 << 20).unpack(("t", 0), data, [AcquiredRecords(*r) for r in ranges])
        assert [(e.offset, int(e.value), e.delivery_count) for e in found.events] == [
            (at, at, count) for at, count in counts.items() if at in stored
        ]
        unused = {at: GAP if at < end else RELEASE for at in counts if at not in stored}
        assert spread(found.unused) == unused


def test_a_damaged_batch_is_released_and_reported():
    data = batch(0, 2) + batch(2, 2)[:-1] + b"\xff" + batch(4, 2)
    found = Unpacker(1 << 20).unpack(("t", 0), data, [AcquiredRecords(0, 5, 1)])
    assert [event.offset for event in found.events] == [0, 1]
    assert found.unused == [(2, 5, RELEASE)]
    assert "CRC" in str(found.error)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"group.id": ""}, "needs a group.id"),
        ({"auto.offset.reset": "earliest"}, "group config share.auto.offset.reset"),
        ({"isolation.level": "read_committed"}, "group config share.isolation.level"),
        ({"share.acknowledgement.mode": "implicit"}, "never accepted implicitly"),
        ({"share.acquire.mode": "some"}, "record_limit"),
        ({"max.poll.records": 0}, "at least 1"),
        ({"max.poll.records": "many"}, "max.poll.records"),
        ({"group.instance.id": "a"}, "unknown setting"),
    ],
)
def test_a_setting_that_would_have_no_effect_is_refused(settings, message):
    with pytest.raises(ValueError, match=message):
        ShareConsumer("jobs", {"group.id": "g", **settings})


@pytest.mark.parametrize("what", [(), (re.compile("j.*"),)])
def test_a_share_consumer_needs_topic_names(what):
    with pytest.raises(ValueError, match="names of its topics"):
        ShareConsumer(*what, group_id="g")

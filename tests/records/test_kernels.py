"""The compiled and the plain kernels agree with each other and with naive code, on any input."""

import inspect
import struct
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.records.batch import APPEND_TIME_BIT, HEADER_SIZE, read_header, write_crc
from barnabas.records.builder import build_batch, recode_batch
from barnabas.records.kernels.checking import (
    KEEP_CODEC,
    UNBOUNDED_MS,
    UNBOUNDED_RECORD,
    ProduceRules,
)
from barnabas.records.record import as_int64
from barnabas.records.validate import WalkResult, check_produce, stays_as_it_is, walk
from tests.records.kernel_forms import FORMS, RUNNING, Row, assert_readers_agree, naive_decode
from tests.records.malformed_records import FIRST, SECOND, THIRD

# -113 is the number by which mypyc's native functions signal an error.
EDGES = [
    -113,
    *(sign * 2**bits - less for bits in range(63) for sign in (1, -1) for less in (0, 1)),
]
TIMES = st.sampled_from([*EDGES, 2**63 - 1, -(2**63)])
FIELDS = st.none() | st.binary(max_size=9) | st.sampled_from([63, 64, 8191, 8192]).map(bytes)
HEADERS = st.lists(st.tuples(st.just("h") | st.text(max_size=3), FIELDS), max_size=2).map(tuple)
RECORDS = st.lists(st.tuples(FIELDS, FIELDS, TIMES, HEADERS), min_size=1, max_size=5)


@given(RECORDS, TIMES, st.sampled_from([0, 62, 8190, 2**31 - 6]))
def test_written_records_are_read_back_unchanged(records, base, first):
    written = set()
    for form in FORMS:
        writer = form.encoding.RecordWriter(base, first)
        sizes = [writer.append(*record) for record in records]
        written.add(writer.getvalue())
        assert sizes[-1] == len(writer.getvalue())
        assert writer.max_timestamp == max(-1, *(record[2] for record in records))
    (data,) = written
    assert naive_decode(data, len(records)) == [
        Row(offset, as_int64(time - base), key, value, headers)
        for offset, (key, value, time, headers) in enumerate(records, first)
    ]
    assert assert_readers_agree(data, len(records))


def test_a_failed_append_leaves_no_bytes_in_the_writer():
    for form in FORMS:
        writer = form.encoding.RecordWriter(0)
        for bad in ((b"k", "text", 0, ()), (b"k", b"v", 0, (("\ud800", None),))) * 2:
            with pytest.raises((TypeError, UnicodeError)):
                writer.append(*bad)
        writer.append(b"k", b"vv", 0, ())
        assert writer.getvalue() == FIRST


def damaged(random: Random) -> tuple[bytes, int]:
    """Some records with a few bytes changed, added or removed, and their supposed count."""
    writer = RUNNING.encoding.RecordWriter(0, random.choice((0, 0, 63, 2**31 - 4)))
    for _ in range(random.randrange(4)):
        key, value = (random.choice((None, b"", b"value", bytes(70))) for _ in range(2))
        headers = (("h", key), ("é", b"x"))[: random.randrange(3)]
        writer.append(key, value, random.choice(EDGES), headers)
    data = bytearray(writer.getvalue())
    for _ in range(random.randrange(3)):
        at, size = random.randint(0, len(data)), random.choice((1, 1, 1, 5, 10))
        new = random.choices(b"\0\1\2\x0f\x10\x7f\x80\xe1\xfe\xff\xff\xff", k=size)
        data[at : at + random.choice((size, size, size, 0, size + 1))] = new
    return bytes(data), writer.count + random.choice((0,) * 9 + (-1, 1, 2**31, 2**70))


@pytest.mark.slow
@pytest.mark.parametrize("cases", [3_000, pytest.param(100_000, marks=pytest.mark.release)])
@pytest.mark.seeds
def test_damaged_records_are_judged_alike(seed, cases):
    random = Random(seed)
    well_formed = sum(assert_readers_agree(*damaged(random)) for _ in range(cases))
    assert cases // 10 < well_formed < cases * 9 // 10


@pytest.mark.parametrize("fault", THIRD)
def test_each_known_fault_is_found(fault):
    assert assert_readers_agree(FIRST + SECOND, 2)
    assert not assert_readers_agree(FIRST + SECOND + THIRD[fault], 3)


@pytest.mark.parametrize(("front", "back", "length"), [(b"\0", b"\0", 10), (b"\0\0", b"", 5)])
def test_readers_agree_on_every_last_byte_of_the_longest_varints(front, back, length):
    for last in range(256):
        body = front + b"\xff" * (length - 1) + bytes([last]) + back + b"\1\1\0"
        fits = last < (2 if length == 10 else 16)
        assert assert_readers_agree(bytes([2 * len(body)]) + body, 1) == fits


def naive_murmur2(data: bytes) -> int:
    m, whole = 0x5BD1E995, len(data) // 4
    h = 0x9747B28C ^ len(data)
    for word in struct.unpack_from(f"<{whole}I", data):
        k = word * m % 2**32
        h = (h * m ^ (k ^ k >> 24) * m) % 2**32
    if tail := data[4 * whole :]:
        h = (h ^ int.from_bytes(tail, "little")) * m % 2**32
    h = (h ^ h >> 13) * m % 2**32
    return h ^ h >> 15


@given(st.lists(st.binary(max_size=40)))
def test_murmur2_and_fnv1a_match_their_references(keys):
    keys = [*keys, b"\xff" * 7, struct.pack("<i", -113)]
    for form in FORMS:
        assert form.hashing.murmur2(b"foobar") == -790332482 % 2**32  # Java's Utils.murmur2
        assert form.hashing.fnv1a(b"foobar") == 2**32 - 0xBF9CF968
        assert list(map(form.hashing.murmur2, keys)) == list(map(naive_murmur2, keys))
        assert list(map(form.hashing.fnv1a, keys)) == list(map(RUNNING.hashing.fnv1a, keys))


@given(
    st.lists(
        st.tuples(st.sampled_from([b"k", None]), st.integers(95, 105)), min_size=1, max_size=3
    ),
    st.sampled_from([0, 2, UNBOUNDED_MS]),
    st.sampled_from([0, 2, UNBOUNDED_MS]),
    st.booleans(),
)
def test_a_batch_passes_unchanged_exactly_when_it_meets_the_produce_rules(
    rows, before, after, compacted
):
    batch = build_batch([(key, b"v", time, ()) for key, time in rows])
    rules = ProduceRules(
        max_bytes=999, segment_bytes=999, before_ms=before, after_ms=after, compacted=compacted
    )
    good = all(-before <= time - 100 <= after and (key or not compacted) for key, time in rows)
    assert stays_as_it_is(bytes(batch[HEADER_SIZE:]), read_header(batch), rules, 100) == good


NOW = 1_700_000_000_000
RULE_VALUES = {
    "max_bytes": [9999],
    "segment_bytes": [9999],
    "append_time": [False, False, True],
    "before_ms": [UNBOUNDED_MS, UNBOUNDED_MS, 0, 2],
    "after_ms": [UNBOUNDED_MS, UNBOUNDED_MS, 0, 2],
    "codec": [KEEP_CODEC, KEEP_CODEC, KEEP_CODEC, 0, 2],
    "level": [None],
    "compacted": [False, False, True],
    "full": [False, True],
    "max_record_bytes": [UNBOUNDED_RECORD, UNBOUNDED_RECORD, 8, 20],
}


def odd_batch(random: Random) -> tuple[bytes, bytes]:
    """A batch with times around 100 and perhaps some oddities, and its records."""
    times = [100, 100, 101, 99, 97, 103] * 3 + [-1, -2, 2**63 - 1, -(2**63)]
    base = random.choice(times)
    writer = RUNNING.encoding.RecordWriter(base, random.choice([0] * 9 + [1]))
    for _ in range(random.randint(1, 3)):
        key, value = random.choice((b"k", b"k", None)), bytes(random.choice((0, 0, 30)))
        writer.append(key, value, random.choice(times), ())
    data = writer.getvalue() + random.choice([b""] * 19 + [b"\0"])
    header = read_header(build_batch([(None, None, 0, ())] * writer.count))._replace(
        attributes=random.choice([0] * 9 + [APPEND_TIME_BIT]),
        base_timestamp=base,
        max_timestamp=random.choice([writer.max_timestamp] * 9 + [random.choice(times)]),
    )
    return bytes(recode_batch(header, data, random.choice((0, 2)), None)), data


def test_the_fast_path_passes_only_batches_that_full_validation_leaves_unchanged(seed, monkeypatch):
    assert set(RULE_VALUES) == set(inspect.signature(ProduceRules).parameters)
    monkeypatch.setattr("barnabas.records.validate.stays_as_it_is", lambda *_: False)
    random, passed = Random(seed), 0
    for _ in range(5_000):
        chosen = {name: random.choice(values) for name, values in RULE_VALUES.items()}
        rules, (batch, data) = ProduceRules(**chosen), odd_batch(random)
        header = read_header(batch)
        if stays_as_it_is(data, header, rules, 100):
            passed += 1
            walked = walk(batch, header, rules, 100, limit=9999)
            assert walked == WalkResult(0, None, [], None), (chosen, batch)
    assert passed > 200


@pytest.mark.slow
def test_the_in_request_check_passes_only_batches_that_the_full_check_leaves_unchanged(seed):
    draw, passed = Random(seed), 0
    for _ in range(10_000):
        records = [
            (draw.choice([b"k", b"k", None]), b"v", NOW + draw.randint(-60, 60), ())
            for _ in range(draw.randint(1, 3))
        ]
        data = build_batch(records, producer_id=draw.randint(-1, 1), base_sequence=0)
        if changed := draw.random() < 0.8:
            data[draw.randrange(len(data))] ^= 1 << draw.randrange(8)
            if draw.random() < 0.9:
                write_crc(data, 0, len(data))
        given = dict(  # noqa: C408
            full=True,
            max_bytes=1000,
            segment_bytes=1000,
            append_time=draw.random() < 0.2,
            compacted=draw.random() < 0.3,
            before_ms=draw.choice([50, UNBOUNDED_MS]),
            after_ms=draw.choice([50, UNBOUNDED_MS]),
        )
        rules, frame = ProduceRules(**given), b"...%s..." % data
        (ordinary,) = {
            not each.checking.check_batch(
                frame, 3, len(data), data[21:], each.checking.ProduceRules(**given), NOW, 13
            )
            for each in FORMS
        }
        if ordinary or not changed:
            code, header, _ = check_produce(data, rules, NOW, 13)
            assert not code
            assert ordinary == (
                walk(data, header, rules, NOW, limit=1000) == WalkResult(0, None, [], None)
            )
        passed += ordinary
    assert passed > 1000

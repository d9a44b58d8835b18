"""Splitting a stream into frames."""

from random import Random

import pytest

from barnabas.host.system.memory import resize
from barnabas.wire.errors import ProtocolError
from barnabas.wire.frames import LARGE_BYTES, MIN_GROWTH_BYTES, BytesFrameReader, FrameReader
from barnabas.wire.spares import Spares

STREAM = b"\0\0\0\3abc" + b"\0\0\0\0" + b"\0\0\0\2de"


def test_whole_stream_at_once() -> None:
    reader = FrameReader(10)
    assert reader.feed(STREAM) == [b"abc", b"", b"de"]
    assert reader.pending == 0


@pytest.mark.parametrize("step", range(1, len(STREAM)))
def test_any_split(step: int) -> None:
    reader = FrameReader(10)
    frames: list[memoryview] = []
    for start in range(0, len(STREAM), step):
        frames += reader.feed(STREAM[start : start + step])
    assert frames == [b"abc", b"", b"de"]


def test_a_returned_frame_is_unchanged_by_later_bytes() -> None:
    reader = FrameReader(10)
    (first,) = reader.feed(b"\0\0\0\3abc\0\0")
    assert reader.pending == 2
    reader.feed(b"\0\3xyz")
    assert bytes(first) == b"abc"
    assert first.readonly


def test_the_largest_frame_passes() -> None:
    assert FrameReader(3).feed(b"\0\0\0\3abc") == [b"abc"]


@pytest.mark.parametrize("size", [b"\0\0\0\4", b"\x7f\xff\xff\xff", b"\xff\xff\xff\xff"])
def test_a_frame_too_large_or_negative(size: bytes) -> None:
    with pytest.raises(ProtocolError, match="frame of"):
        FrameReader(3).feed(size)


def test_a_bad_size_after_a_good_frame_raises_on_the_next_call() -> None:
    """The answer that came whole is its caller's; the stream is lost with the next call."""
    reader = FrameReader(3)
    assert reader.feed(b"\0\0\0\1a\x80\0\0\0") == [b"a"]
    with pytest.raises(ProtocolError, match="frame of"):
        reader.feed(b"")


def test_a_size_alone_takes_no_memory() -> None:
    reader = FrameReader(2**31 - 1)
    assert reader.feed(b"\x7f\xff\xff\xff") == []
    assert reader.pending == 4


@pytest.mark.parametrize("step", [1_000, LARGE_BYTES, 700_001, 1 << 24])
def test_the_rest_of_a_large_frame_is_read_directly_into_its_buffer(step: int) -> None:
    reader, large = FrameReader(1 << 24, resize), Random(step).randbytes(3 * MIN_GROWTH_BYTES + 7)
    rest = memoryview(len(large).to_bytes(4, "big") + large + STREAM)
    frames: list[memoryview] = []
    placed = 0
    while rest:
        space = reader.space()
        if space is None:
            count = min(step, len(rest), LARGE_BYTES)
            frames += reader.feed(rest[:count])
        else:
            assert len(space) <= max(reader.pending, MIN_GROWTH_BYTES)
            count = min(step, len(rest), len(space))
            space[:count] = rest[:count]
            del space  # or it could not grow
            frames += reader.filled(count)
            placed += count
        rest = rest[count:]
    assert frames == [large, b"abc", b"", b"de"]
    assert all(frame.readonly for frame in frames)
    assert placed > len(large) - 2 * LARGE_BYTES


def test_a_huge_declared_size_allocates_little_memory() -> None:
    reader = FrameReader(2**31 - 1, resize)
    reader.feed(b"\x7f\xff\xff\xff" + bytes(LARGE_BYTES))
    space = reader.space()
    assert space is not None
    assert len(space) < MIN_GROWTH_BYTES


def arrive(reader: FrameReader, content: bytes) -> memoryview:
    """A large frame, as a connection reads it; meanwhile the reader knows what it lacks."""
    rest = memoryview(len(content).to_bytes(4, "big") + content)
    frames, rest = reader.feed(rest[:LARGE_BYTES]), rest[LARGE_BYTES:]
    while (space := reader.space()) is not None:
        assert reader.missing == len(rest)
        count = min(len(space), 300_000)
        space[:count], rest = rest[:count], rest[count:]
        del space
        frames += reader.filled(count)
    assert (reader.missing, len(rest)) == (0, 0)
    (frame,) = frames
    return frame


def with_spares() -> FrameReader:
    reader = FrameReader(1 << 24, resize)
    reader.spares = Spares()
    return reader


@pytest.mark.parametrize("sizes", [(100_000, 3_000_000), (3_000_000, 70_000), (500_000, 500_000)])
def test_a_large_frame_reuses_the_buffer_of_a_released_frame(sizes: tuple[int, int]) -> None:
    reader, (first, second) = with_spares(), map(Random(1).randbytes, sizes)
    memory = arrive(reader, first).obj
    frame = arrive(reader, second)
    assert frame.obj is memory
    assert frame == second


@pytest.mark.parametrize("spread", [0, 3 * LARGE_BYTES])
def test_a_buffer_is_not_reused_while_a_view_of_it_exists(spread: int) -> None:
    """Frames of one size need no resizing, so Python itself would not object to their reuse."""
    reader, chance = with_spares(), Random(2)
    held: list[tuple[memoryview, bytes]] = []
    for _ in range(100):
        content = chance.randbytes(2 * LARGE_BYTES + chance.randint(0, spread))
        held.append((arrive(reader, content)[10:20], content[10:20]))
        assert all(part == was for part, was in held)
        held = [each for each in held if chance.random() < 0.9]


def test_spare_buffers_that_the_next_frame_does_not_need_are_freed() -> None:
    spares = Spares()
    for _ in range(3):
        spares.lent(bytearray(10))
    assert spares.take() is not None
    assert spares.take() is None


def test_preallocation_is_bounded_by_the_size_of_the_previous_frame() -> None:
    reader = FrameReader(2**31 - 1, resize)
    arrive(reader, bytes(2 * MIN_GROWTH_BYTES))
    reader.feed(b"\x7f\xff\xff\xff" + bytes(LARGE_BYTES))
    space = reader.space()
    assert space is not None
    assert 3 * MIN_GROWTH_BYTES < len(space) < 4 * MIN_GROWTH_BYTES


def test_frames_as_bytes_do_not_depend_on_where_the_reads_end(seed: int) -> None:
    draw, reader, found = Random(seed), BytesFrameReader(1 << 20), []
    sent = [draw.randbytes(draw.choice([0, 1, 50, 100_000])) for _ in range(60)]
    stream = memoryview(b"".join(len(each).to_bytes(4) + each for each in sent))
    while stream:
        assert reader.space() is None
        assert reader.missing <= len(stream)
        size = draw.choice([1, 2, 3, 60, 70_000])
        found += reader.feed(stream[:size])
        stream = stream[size:]
    assert [each.obj for each in found] == sent
    assert reader.pending == 0
    with pytest.raises(ProtocolError):
        reader.feed((2 << 20).to_bytes(4))

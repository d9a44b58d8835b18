"""How often CPython looks for garbage."""

import gc
from collections.abc import Callable

import pytest

from barnabas.host.system import memory


def test_relax_gc_raises_the_threshold_only_in_our_own_process(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    before = gc.get_threshold()
    try:
        memory.relax_gc(True)
        assert gc.get_threshold() == before, "in a process of somebody else's nothing changes"
        monkeypatch.setattr(memory, "_settled", True)
        memory.relax_gc(True)
        assert gc.get_threshold()[0] == memory.BURST_OBJECTS
        memory.relax_gc(False)
        assert gc.get_threshold()[0] == memory.YOUNG_OBJECTS
    finally:
        gc.set_threshold(*before)


@pytest.mark.parametrize("resize", [memory.resize, memory.resize_clear])
def test_resizing_a_buffer_keeps_its_bytes(resize: Callable[[bytearray, int], object]) -> None:
    data = bytearray(b"here")
    for size in (5, 100_000, 9_000_000):
        resize(data, size)
        assert len(data) == size
        assert data[:4] == b"here"
    with memoryview(data), pytest.raises(BufferError):
        resize(data, 10_000_000)
    resize(data, 2)
    assert data == b"he"

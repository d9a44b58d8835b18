"""The object stores that need no server, and the description of a stored segment."""

import errno
import random
from unittest.mock import Mock

import pytest

from barnabas.host.object_stores import folder, open_object_store
from barnabas.records.stored_segment import (
    DamagedObject,
    EpochStart,
    ObjectDigest,
    StoredSegment,
    decode_segment,
    encode_segment,
)
from tests.backup.memory_store import MemoryObjectStore
from tests.backup.store_contract import check_contract


def test_memory_and_folder_stores_meet_the_object_store_contract(tmp_path):
    check_contract(MemoryObjectStore())
    check_contract(open_object_store(f"file://{tmp_path}/new/store"))
    assert [path.name for path in (tmp_path / "new/store").rglob("*")] == [".partial"]


def test_a_deletion_that_is_repeated_after_a_failed_sync_syncs_the_folder(tmp_path, monkeypatch):
    store = open_object_store(str(tmp_path))
    store.put("manifest", [b"x"])
    sync = Mock(side_effect=[OSError(errno.EIO, "failed"), None])
    monkeypatch.setattr(folder, "sync_directory", sync)
    with pytest.raises(OSError, match="failed"):
        store.delete("manifest")
    store.delete("manifest")
    assert [each.args for each in sync.call_args_list] == [(str(tmp_path),)] * 2


@pytest.mark.parametrize("key", ["../out", "/abs", "a//b", ".partial/x", ""])
def test_a_key_cannot_leave_the_folder(tmp_path, key):
    with pytest.raises(OSError, match="not a valid object key"):
        open_object_store(str(tmp_path / "store")).put(key, [b"x"])


@pytest.mark.parametrize("url", ["", "ftp://a/b", "file://relative/path", "s3://", "s3://k:s@b"])
def test_a_bad_url_is_refused(url):
    with pytest.raises(ValueError, match=r"folder|options"):
        open_object_store(url)


@pytest.mark.parametrize("url", ["s3:/bucket/a", "s3:bucket", "file:/a", "host:/a", "~/backups"])
def test_a_mistyped_url_does_not_become_a_local_folder(url):
    with pytest.raises(ValueError, match="neither a URL"):
        open_object_store(url)
    assert open_object_store(f"./{url}").url.endswith(url)


def test_any_range_is_read_and_any_damage_found(seed):
    draw = random.Random(seed)
    for _ in range(200):
        data, digest, at = draw.randbytes(draw.randrange(1, 100)), ObjectDigest(16), 0
        while at < len(data):
            digest.update(data[at : (at := at + draw.randrange(40))])
        store, stored = MemoryObjectStore(), digest.finish("key")
        store.put("key", [data])
        start, length = draw.randrange(110), draw.randrange(110)
        assert stored.read(store.get, start, length) == data[start : start + length]
        assert b"".join(stored.chunks(store.get, 2)) == data
        at = draw.randrange(len(data))
        store.put("key", [data[:at], draw.choice([b"", bytes([data[at] ^ 1]) + data[at + 1 :]])])
        with pytest.raises(DamagedObject, match="key is damaged"):
            stored.read(store.get, at, 1)


def test_a_segment_description_carries_its_version():
    segment = StoredSegment(
        topic="t",
        topic_id="A" * 22,
        partition=0,
        base_offset=5,
        next_offset=9,
        max_timestamp=1,
        epochs=(EpochStart(2, 5),),
        log=ObjectDigest().finish("key"),
    )
    data = encode_segment(segment)
    assert decode_segment(data) == segment
    with pytest.raises(DamagedObject, match="version is 2"):
        decode_segment(data.replace(b'"version":1', b'"version":2'))

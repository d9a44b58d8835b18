"""Storage in RocksDB, through rocksdict.

The checkpoint is in the column family `offsets`, and is written in the same batch as the data. The
write-ahead log is not synced. A power cut may therefore lose recent commits, but the data and the
checkpoint always go back together.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import rocksdict

from barnabas.streams.errors import StorageError
from barnabas.streams.state.storage import Changes, KeyRange

_OFFSETS: Final = "offsets"
_CHECKPOINT: Final = b"checkpoint"


class RocksDbEngine:
    """Opens stores that share `memory_bytes` for their block cache and write buffers."""

    def __init__(self, memory_bytes: int) -> None:
        cache = rocksdict.Cache(memory_bytes // 2)
        table = rocksdict.BlockBasedOptions()
        table.set_block_cache(cache)
        table.set_bloom_filter(10, False)
        # Indexes and filters grow with the number of keys. To bound their memory, split them into
        # small blocks and keep those in the block cache.
        table.set_cache_index_and_filter_blocks(True)
        table.set_index_type(rocksdict.BlockBasedIndexType.two_level_index_search())
        table.set_partition_filters(True)
        table.set_pin_top_level_index_and_filter(True)
        options = self._options = rocksdict.Options(raw_mode=True)
        options.create_if_missing(True)
        options.create_missing_column_families(True)
        options.set_block_based_table_factory(table)
        options.set_compression_type(rocksdict.DBCompressionType.lz4())
        options.set_write_buffer_manager(rocksdict.WriteBufferManager(memory_bytes // 2, False))
        options.set_write_buffer_size(memory_bytes // 4)
        options.set_max_total_wal_size(memory_bytes)
        options.set_keep_log_file_num(2)

    def __call__(self, path: str) -> RocksDbStorage:
        """Open or create the store in a directory."""
        return RocksDbStorage(path, self._options)


class RocksDbStorage:
    """A `Storage` in one RocksDB database. It converts rocksdict's errors to `StorageError`.

    rocksdict raises only plain `Exception`s, so each method has to catch those.
    """

    def __init__(self, path: str, options: rocksdict.Options) -> None:
        self._path = path
        try:
            self._db: Any = rocksdict.Rdict(path, options, {_OFFSETS: options})
            self._offsets: Any = self._db.get_column_family(_OFFSETS)
            self._handle: Any = self._db.get_column_family_handle(_OFFSETS)
        except Exception as error:
            raise self._failure(error) from error

    def _failure(self, error: Exception) -> StorageError:
        return StorageError(f"RocksDB in {self._path}: {error}")

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value of `key`, or None."""
        try:
            value: bytes | None = self._db.get(key)
        except Exception as error:
            raise self._failure(error) from error
        return value

    def scan(
        self, start: bytes, stop: bytes | None, limit: int, reverse: bool = False, /
    ) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` entries with start <= key < stop, or with `reverse` the last."""
        found: list[tuple[bytes, bytes]] = []
        try:
            cursor = self._db.iter()
            if not reverse:
                cursor.seek(start)
            elif stop is None:
                cursor.seek_to_last()
            else:
                cursor.seek_for_prev(stop)
                if cursor.valid() and cursor.key() == stop:
                    cursor.prev()
            step = cursor.prev if reverse else cursor.next
            while len(found) < limit and cursor.valid():
                key = cursor.key()
                if key < start or (stop is not None and key >= stop):
                    break
                found.append((key, cursor.value()))
                step()
            cursor.status()
        except Exception as error:
            raise self._failure(error) from error
        return found

    def apply(self, deleted: Sequence[KeyRange], changes: Changes, checkpoint: bytes) -> None:
        """Write the deletions, the changes and the checkpoint in one atomic batch."""
        batch = rocksdict.WriteBatch(raw_mode=True)
        for start, stop in deleted:
            batch.delete_range(start, stop)
        for key, value in changes.items():
            if value is None:
                del batch[key]
            else:
                batch[key] = value
        batch.put(_CHECKPOINT, checkpoint, self._handle)
        try:
            self._db.write(batch)
        except Exception as error:
            raise self._failure(error) from error

    def checkpoint(self) -> bytes | None:
        """Return the checkpoint of the last `apply`, or None if there was none."""
        try:
            value: bytes | None = self._offsets.get(_CHECKPOINT)
        except Exception as error:
            raise self._failure(error) from error
        return value

    def close(self) -> None:
        """Close the database, ignoring errors. The changelog restores whatever was not flushed."""
        self._handle = None
        for each in (self._offsets, self._db):
            with suppress(Exception):
                each.close()

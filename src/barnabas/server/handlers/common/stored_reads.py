"""The slow paths of a `DelayedFetch`, for records that a log no longer keeps in memory.

The fetch may have to open the partition, read segment files, wait for the disk, or download from
the object store. A `FetchPass` collects the results of one pass over the fetch's partitions
(`datapath/handlers/delayed_fetch.py`).
"""

from contextlib import nullcontext
from typing import TYPE_CHECKING

from barnabas.server.datapath.replicas.fetch_response import FetchPass, FetchResult
from barnabas.server.log.errors import LogDamaged, OffsetOutOfRange, StorageError
from barnabas.server.log.read import ColdRead, ReadResult, read
from barnabas.server.log.shortage import lacking
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.datapath.handlers.delayed_fetch import DelayedFetch
    from barnabas.server.datapath.log.volume import Volume
    from barnabas.server.datapath.replicas.fetch_sessions import FetchPartition
    from barnabas.server.datapath.replicas.partition import HostedPartition


async def open_partitions(
    fetch: DelayedFetch, closed: list[FetchPartition], max_wait_ms: int
) -> None:
    """Open the partitions that are used for the first time, then restart the fetch."""
    for partition in closed:
        await fetch.broker.partitions.open(partition.topic or "", partition.index)
    fetch.reading = False
    if not fetch.finished:
        payload = fetch.start(max_wait_ms)
        if payload is not None:
            fetch.request.respond(payload)
        else:
            # A connection that has paused reading cannot notice a disconnect. If it has paused
            # meanwhile, this call ends the fetch's wait early.
            fetch.request.connection.update_reading()


def read_stored(
    fetch: DelayedFetch,
    look: FetchPass,
    hosted: HostedPartition,
    result: FetchResult,
    upper: int,
    most: int,
    first: bool,
) -> FetchResult:
    """Add up to `most` bytes of records below offset `upper` to `result`, and return `result`.

    If the read fails, this returns a new result with the error. The argument `first` means that the
    response has no records yet, so at least one complete batch is read whatever its size. A read
    that has to wait for the disk is added to the `cold` reads of the current pass (the argument
    `look`), and runs on the executor later.
    """
    partition = result.partition
    try:
        if partition.offset < hosted.log.log_start_offset:
            found = _read_remote(fetch, look, hosted, range(partition.offset, upper), most, first)
        else:
            found = read(
                hosted.log,
                partition.offset,
                most,
                upper,
                at_least_one=first,
                aborted=fetch.committed_only,
                span=True,
            )
    except OffsetOutOfRange:
        return FetchResult(partition, ErrorCode.OFFSET_OUT_OF_RANGE)
    except (StorageError, LogDamaged, OSError) as failure:
        return _storage_failed(fetch, partition, hosted, failure)
    except KafkaError as refused:
        failed = refused.code is ErrorCode.KAFKA_STORAGE_ERROR
        return FetchResult(partition, storage_error(fetch.version) if failed else refused.code)
    if isinstance(found, ColdRead):
        look.cold[len(look.results)] = found
        look.taken += found.max_bytes
        look.enough = True
        return result
    if first and not fetch.request.connection.memory.may_send(len(found.span or found.data)):
        return result  # a later fetch gets this batch, when other long transfers have ended
    result.fill(found)
    look.taken += result.size + found.withheld
    return result


def _read_remote(
    fetch: DelayedFetch,
    look: FetchPass,
    hosted: HostedPartition,
    offsets: range,
    most: int,
    first: bool,
) -> ReadResult | ColdRead:
    """Read records below the local log start from tiered storage.

    The result is empty until the download from the object store has finished.
    """
    tiers = fetch.broker.tiers
    if tiers is None:
        raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR)
    found = tiers.reader.read(
        tiers.of(hosted),
        offsets.start,
        most,
        offsets.stop,
        at_least_one=first,
        aborted=fetch.committed_only,
    )
    if found is None:
        look.remote = True
        return ReadResult(b"", offsets.start, 0)
    look.enough |= isinstance(found, ReadResult) and bool(found.data)
    return found


async def read_cold(fetch: DelayedFetch, volume: Volume) -> None:
    """Wait for a turn at a volume, read its uncached pages on the executor, and respond.

    The response is sized when the turn comes, and counts in the memory budget from then on.
    """
    memory, reserved = fetch.request.connection.memory, 0
    memory.disk_readers += 1
    try:
        async with memory.disk_reads[volume]:
            if fetch.finished:
                return
            fetch.response_bytes = min(fetch.response_bytes, memory.disk_read_bytes())
            # Skip the read if the client has disconnected and the disk is busy. In a long queue,
            # such wasted reads would make the waiting clients time out too.
            gone = fetch.request.connection.ended and memory.disk_reads[volume].locked()
            look = FetchPass() if gone else fetch.look()
            memory.unsent += (reserved := look.taken)
            await _read_pages(fetch, look, volume)
    finally:
        memory.disk_readers -= 1
        memory.unsent -= reserved
    if look.closed:
        await open_partitions(fetch, look.closed, 0)
    elif not fetch.finished:
        fetch.request.respond(fetch.finish(look))


async def _read_pages(fetch: DelayedFetch, look: FetchPass, volume: Volume) -> None:
    look.taken -= sum(cold.max_bytes for cold in look.cold.values())
    for at, cold in look.cold.items():
        capacity = fetch.response_bytes - look.taken
        if capacity <= 0 and look.taken:
            break  # the next fetch gets the remaining partitions
        result = look.results[at]
        hosted = result.partition.hosted
        if hosted is None:
            continue  # the partition has stopped, which the next fetch reports
        memory = fetch.request.connection.memory
        turn = None if hosted.log.volume is volume else memory.disk_reads[hosted.log.volume]
        if turn is not None and turn.locked():
            continue  # Waiting for another volume would leave this one idle.
        try:
            async with turn or nullcontext():
                found = await cold.run(fetch.broker.executor, capacity)
            if not memory.may_send(look.taken + len(found.data)):
                break  # other responses have used up the memory meanwhile
            look.taken += len(found.data)
            result.fill(found)
        except OffsetOutOfRange:
            if not hosted.log.earliest_offset <= result.partition.offset < hosted.log.bases[0]:
                look.results[at] = FetchResult(result.partition, ErrorCode.OFFSET_OUT_OF_RANGE)
        except (StorageError, LogDamaged, OSError) as failure:
            look.results[at] = _storage_failed(fetch, result.partition, hosted, failure)
        except KafkaError as refused:
            look.results[at] = FetchResult(result.partition, refused.code)


def _storage_failed(
    fetch: DelayedFetch, partition: FetchPartition, hosted: HostedPartition, failure: Exception
) -> FetchResult:
    # Damage that is recorded in `log.damage` has been logged already.
    if not (isinstance(failure, LogDamaged) and hosted.log.integrity.damage):
        fetch.broker.storage_failed(hosted, failure)
    if isinstance(failure, LogDamaged) or (isinstance(failure, OSError) and not lacking(failure)):
        fetch.broker.replication.healer.suspect(hosted.log, partition.offset)
    if isinstance(failure, LogDamaged):
        return FetchResult(partition, failure.code)
    return FetchResult(partition, storage_error(fetch.version))


def storage_error(version: int) -> ErrorCode:
    """The error for a storage failure. Clients of Fetch v5 and older do not know
    KAFKA_STORAGE_ERROR.
    """
    return ErrorCode.NOT_LEADER_OR_FOLLOWER if version <= 5 else ErrorCode.KAFKA_STORAGE_ERROR

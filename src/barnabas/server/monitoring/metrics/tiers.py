"""Metrics of tiered storage, by topic."""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from barnabas.metrics.prometheus import gauge, head

if TYPE_CHECKING:
    from barnabas.server.tiers.remote_log import RemoteLog
    from barnabas.server.tiers.service import TieredStorage

_PREFIX: Final = "kafka_server_brokertopicmetrics_"
_COUNTERS: Final = {
    "remotecopybytes": "Bytes of batches uploaded.",
    "remotecopyrequests": "Uploads started.",
    "remotecopyerrors": "Uploads and listings that failed.",
    "remotefetchbytes": "Bytes of batches read from the object store for consumers.",
    "remotefetchrequests": "Reads from the object store for consumers.",
    "remotefetcherrors": "Reads from the object store that failed.",
    "remotedeleterequests": "Deletions of remote segments that were started.",
    "remotedeleteerrors": "Deletions of remote segments that failed.",
    "buildremotelogauxstaterequests": "Times that a follower rebuilt its state from the object store.",
    "buildremotelogauxstateerrors": "Times that a follower failed to rebuild its state from the object store.",
}


def _expired(remote: RemoteLog) -> list[int]:
    start = remote.log.earliest_offset
    return [each.size for each in remote.listing.segments.values() if each.end <= start]


_GAUGES: Final[tuple[tuple[str, str, Callable[[RemoteLog], int]], ...]] = (
    ("remotelogsizebytes", "Bytes in the object store.", lambda remote: remote.size),
    ("remotelogmetadatacount", "Segments in the object store.", lambda r: len(r.listing.segments)),
    ("remotecopylagbytes", "Bytes of closed segments to upload.", lambda r: sum(r.backlog())),
    ("remotecopylagsegments", "Closed segments to upload.", lambda r: len(r.backlog())),
    ("remotedeletelagbytes", "Bytes to delete from the object store.", lambda r: sum(_expired(r))),
    (
        "remotedeletelagsegments",
        "Segments to delete from the object store.",
        lambda r: len(_expired(r)),
    ),
)


def tiered_storage(tiers: TieredStorage) -> Iterator[str]:
    """Yield the tiered storage metrics. The gauges cover only partitions that this broker leads."""
    for suffix, about in _COUNTERS.items():
        yield head(name := f"{_PREFIX}{suffix}_total", "counter", about)
        for topic, counts in list(tiers.counts.items()):
            yield f'{name}{{topic="{topic}"}} {counts[suffix]}\n'
    led = [r for r in tiers.logs.values() if not r.hosted.error() and r.log.tiered_start >= 0]
    for suffix, about, value_of in _GAUGES:
        sums: Counter[str] = Counter()
        for remote in led:
            sums[remote.hosted.topic] += value_of(remote)
            yield ""
        yield head(name := _PREFIX + suffix, "gauge", about)
        for topic, value in sums.items():
            yield f'{name}{{topic="{topic}"}} {value}\n'
    cached = tiers.reader.cached_bytes
    yield gauge("barnabas_remote_cache_bytes", "Memory of the cache for remote reads.", cached)

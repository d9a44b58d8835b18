"""`DiskForecast`: how long the log directories will last if nothing is deleted."""

from collections import deque
from collections.abc import Sequence
from typing import Final

from barnabas.server.datapath.log.volume import COST
from barnabas.server.log.directory import LogDirectory
from barnabas.wording import duration

WINDOW_MS: Final = 600_000


class DiskForecast:
    """Predicts when a log directory fills up, from the appends to all topics in the last ten
    minutes. It assumes that the node's `brokers` all write at the same rate.
    """

    def __init__(self, directories: Sequence[LogDirectory], brokers: int) -> None:
        self._brokers = brokers
        self._directories = directories
        self._samples: deque[tuple[int, list[int]]] = deque()

    def sample(self, now_ms: int) -> None:
        """Record how many bytes have been appended to each directory so far."""
        samples = self._samples
        if not samples or now_ms - samples[-1][0] >= 1_000:
            samples.append((now_ms, [home.volume.charged for home in self._directories]))
        while now_ms - samples[0][0] > WINDOW_MS:
            samples.popleft()

    def describe(self, now_ms: int) -> str:
        """Say which directory fills up first and when, as a clause for a message.

        Blocks on the disk. Raises `OSError`.
        """
        since_ms, charged = self._samples[0]
        forecasts = []
        for home, before in zip(self._directories, charged, strict=True):
            rate = (home.volume.charged - before) / COST / max(now_ms - since_ms, 1)
            if rate > 0 and home.offline is None:
                left = max(0, home.disk.usage(home.path)[1] // self._brokers - home.volume.reserve)
                forecasts.append((int(left / rate), rate, home.path))
        if not forecasts:
            return "nothing is being written, so the disk does not fill"
        lasts_ms, rate, path = min(forecasts)
        return f"at {rate / 1000:.3g} MB/s, {path} is full in about {duration(lasts_ms)}"

"""Compresses large batches in threads, so that the event loop can take more records meanwhile."""

from collections.abc import Callable
from functools import partial
from typing import Final

from barnabas.client.config import ProducerConfig
from barnabas.client.producer.batches import BatchState, ProducerBatch
from barnabas.ports import Clock, Executor

MIN_THREADED_BYTES: Final = 32 * 1024
"""The smallest batch that is compressed in a thread.

Compressing a smaller batch is faster than passing it to a thread.
"""


class BackgroundCompression:
    """Runs compression jobs in the executor's threads.

    `ended` is called once for each iteration of the event loop in which any job finished.
    """

    def __init__(
        self, executor: Executor, clock: Clock, config: ProducerConfig, ended: Callable[[], None]
    ) -> None:
        self._executor = executor
        self._clock = clock
        self._config = config
        self._ended = ended
        self._notifying = False

    def begin(self, closed: list[ProducerBatch]) -> None:
        """Start compressing the large ones among these closed batches.

        If no thread is available, a batch is compressed later, when it is sent.
        """
        codec, level = self._config.compression, self._config.compression_level
        for batch in closed:
            if (
                batch.size >= MIN_THREADED_BYTES
                and batch.state is BatchState.READY
                and batch.data is None
            ):
                work = batch.pack(codec, level)
                try:
                    self._executor.submit(work, partial(self._done, batch))
                except RuntimeError:
                    batch.pack_ended(None)

    def _done(
        self, batch: ProducerBatch, packed: bytes | None, _error: BaseException | None
    ) -> None:
        batch.pack_ended(packed)
        if not self._notifying:
            self._notifying = True
            self._clock.call_later(0, self._notify)

    def _notify(self) -> None:
        self._notifying = False
        self._ended()

"""The constructor, type parameters and metrics that the asyncio and the blocking producer share."""

from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar, Unpack

from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import CannotConnect
from barnabas.client.options import ProducerOptions
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.settings import producer_settings, without_none
from barnabas.host.credentials.environment import completed
from barnabas.metrics.names import PRODUCER
from barnabas.metrics.prometheus import Metrics
from barnabas.ports import Buffer
from barnabas.serialization.base import Serializer

K = TypeVar("K", default=Buffer)
V = TypeVar("V", default=Buffer)
# What a function takes. For a lambda, that is anything.
FK = TypeVar("FK", bound=Any, default=Any)
FV = TypeVar("FV", bound=Any, default=Any)


class ProducerBase(Generic[K, V]):
    """The base class of both producers.

    K and V are the types of keys and values. They are bytes unless serializers are given.
    """

    def __init__(
        self,
        config: Mapping[str, object] | None = None,
        /,
        *,
        key_serializer: Serializer[K] | Callable[[K], bytes] | None = None,
        value_serializer: Serializer[V] | Callable[[V], bytes] | None = None,
        **options: Unpack[ProducerOptions],
    ) -> None:
        """Parse the settings. Raises `ValueError` for an unknown or invalid one."""
        serdes = without_none(key_serializer=key_serializer, value_serializer=value_serializer)
        self._settings = producer_settings(completed(config, options), {**options, **serdes})
        self._counters = ProducerCounters()
        try:
            self._begin()
        except CannotConnect as error:
            # Drop the traceback, because the client's internal frames don't help the caller.
            raise error.with_traceback(None) from None

    def _begin(self) -> None:
        """Initialise the subclass. The constructor calls this after it has parsed the settings."""
        raise NotImplementedError

    def _active_sender(self) -> Sender | None:
        """Return the sender, or None if the producer is not running in this process."""
        raise NotImplementedError

    def metrics(self) -> Metrics:
        """Return the numbers of delivered, failed and retried records, and the use of the buffer.

        Any thread may call it, even when the producer is not running. See docs/monitoring.md.

        Example:
            delivered = producer.metrics().value("record_send_total")
        """
        sender, memory = self._active_sender(), self._settings.producer.buffer_memory
        samples = PRODUCER.samples(
            {"client_id": self._settings.client.client_id},
            record_send_total=self._counters.delivered,
            record_error_total=self._counters.failed,
            record_retry_total=self._counters.retried,
            requests_in_flight=sender.requests_in_flight if sender else 0,
            buffer_total_bytes=memory,
            buffer_available_bytes=max(memory - sender.buffered_bytes, 0) if sender else memory,
        )
        return Metrics(samples)

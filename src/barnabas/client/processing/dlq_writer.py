"""Writes failed records to the dead letter topic."""

from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.consumer.records import Event
from barnabas.client.consumer.running import ConsumerSettings
from barnabas.client.processing.dead_letters import dead_letter_headers
from barnabas.client.producer.sender import Sender
from barnabas.ports import Ports

MAX_RECORD_BYTES = 100 * 1024 * 1024
"""The producer's size limit. It is high so that the topic's own limit is the one that applies.

The reason headers make a dead letter larger than the original record.
"""


class DlqWriter:
    """An idempotent producer of dead letters, with acks=all."""

    def __init__(self, ports: Ports, setup: ConsumerSettings, topic: str) -> None:
        self._cluster = Cluster(ports, tuple(setup.addresses), setup.client)
        self._topic = topic
        self._group_id = setup.config.group_id
        self._sender: Sender | None = None

    async def open(self) -> None:
        """Connect and look the topic up, so that a missing topic is reported before any failure.

        Raises `CannotConnect` or `KafkaError`.
        """
        await self._cluster.__aenter__()
        config = ProducerConfig(
            max_request_size=MAX_RECORD_BYTES, max_block_ms=self._cluster.config.api_timeout_ms
        )
        self._sender = Sender(self._cluster, config)
        await self._sender.prepare(self._topic)

    async def write(self, event: Event, error: BaseException, attempts: int) -> None:
        """Write a dead letter, and wait until all in-sync replicas have it.

        The dead letter keeps the record's key, which preserves the order per key. It is timestamped
        when it is written, so that its retention starts then. The original timestamp is in a
        header.

        Raises `ClientError` or `KafkaError`.
        """
        assert self._sender is not None
        delivery = await self._sender.send(
            self._topic,
            event.value,
            key=event.key,
            headers=dead_letter_headers(event, error, attempts, self._group_id),
        )
        await delivery

    async def close(self) -> None:
        """Disconnect."""
        try:
            if self._sender is not None:
                await self._sender.close(flush=False)
        finally:
            await self._cluster.close()

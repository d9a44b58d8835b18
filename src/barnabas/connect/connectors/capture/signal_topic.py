"""Reads Debezium's signals from a Kafka topic.

A signal is a user's command to the connector, such as a request for an incremental snapshot. It is
meant for this connector if its key equals `topic.prefix`. The position in the topic is part of the
connector's offset. It is therefore stored atomically with the snapshot jobs that the signals have
queued.
"""

import json
from contextlib import ExitStack
from typing import Final

from barnabas.client.admin.settings import connection_settings
from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.errors import ConfigError
from barnabas.connect.runtime.java_clients import client_problem, translated
from barnabas.sync import Admin, Consumer
from barnabas.wire.uuids import to_text

_SERVERS: Final = "signal.kafka.bootstrap.servers"
_PREFIX: Final = "signal.consumer."


def consumer_settings(config: Config, context: Context) -> dict[str, str]:
    """Return the settings for the signal topic's consumer. Raises `ConfigError`.

    They come only from the connector's config. The topic may be on another cluster, which must
    never receive the worker's credentials.
    """
    if not config[_SERVERS]:
        raise ConfigError(_SERVERS, "is required with signal.enabled.channels=kafka")
    context.access.check_client({k: v for k, v in config.raw.items() if k.startswith(_PREFIX)})
    settings = translated("consumer", config.prefixed(_PREFIX)).settings
    settings |= {"bootstrap.servers": config[_SERVERS], "enable.auto.commit": "false"}
    if problem := client_problem("consumer", settings):
        raise ConfigError(_SERVERS, f"{_PREFIX}*: {problem}")
    return settings


class SignalTopic:
    """Consumes partition 0 of the signal topic, as Debezium does.

    A new connector starts at the end of the partition, unless its consumer has
    `auto.offset.reset=earliest`.
    """

    def __init__(
        self, config: Config, context: Context, stored: str | None, resources: ExitStack
    ) -> None:
        """`stored` is the text that `dump` returned before the restart, or None.

        The clients are added to `resources`, which closes them.
        """
        settings = consumer_settings(config, context)
        self._key, self._log = config["topic.prefix"].encode(), context.log
        self._name = config["signal.kafka.topic"] or f"{config['topic.prefix']}-signal", 0
        self._admin = resources.enter_context(Admin(connection_settings(settings)))
        self._consumer: Consumer[bytes, bytes] = resources.enter_context(
            Consumer(settings | {"auto.offset.reset": "earliest"})
        )
        self._id, _, offset = (stored or ":0").partition(":")
        self._next, self._assigned = int(offset), False
        if stored is None and settings.get("auto.offset.reset") != "earliest" and self._assign():
            self._next, self._assigned = self._consumer.end_offsets(self._name)[self._name], False

    def _assign(self) -> bool:
        """Assign the partition once the topic exists, and return whether it is assigned.

        If the topic's id differs from the stored id, the topic is new and is read from its start.
        """
        if not self._assigned and (found := self._admin.list_topics().get(self._name[0])):
            if to_text(found.id) != self._id:
                self._id, self._next = to_text(found.id), 0
            self._consumer.assign({self._name: self._next})
            self._assigned = True
        return self._assigned

    def dump(self) -> str:
        """Return the topic's id and the next offset to read, for the connector's offset."""
        return f"{self._id}:{self._next}"

    def read(self) -> list[list[object]]:
        """Return the new signals in the form of a signal table's rows: id, type and data."""
        rows: list[list[object]] = []
        for event in self._consumer.get_many(timeout_ms=10) if self._assign() else ():
            self._next = event.offset + 1
            try:
                if event.key == self._key:
                    signal = json.loads(event.value or b"")
                    rows.append(
                        [
                            signal.get("id", event.offset),
                            signal["type"],
                            json.dumps(signal.get("data", {})),
                        ]
                    )
            except ValueError, KeyError, AttributeError, RecursionError:
                self._log.error("The signal at offset %d is not JSON with a type.", event.offset)
        return rows

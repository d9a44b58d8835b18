"""The bound on dynamic configs and client quotas, whose names anybody may make up."""

from __future__ import annotations

from typing import TYPE_CHECKING

from barnabas.config.own import CONFIGS_BYTES
from barnabas.server.monitoring.limit_log import Refusals
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.metadata.image import MetadataImage
    from barnabas.server.broker import Broker


class ConfigSizeLimit:
    """Asked before a change of metadata is appended. Replay does not ask, so a log always loads."""

    def __init__(self, broker: Broker) -> None:
        self._limit = broker.config.get_int(CONFIGS_BYTES)
        self._text = (
            f"Configs and quotas have reached {CONFIGS_BYTES}={self._limit}: "
            "delete some, or raise the setting."
        )
        self._refusals = Refusals(broker.clock, f"requests are refused. {self._text}")

    def admit(self, old: MetadataImage, new: MetadataImage) -> None:
        """Raises `KafkaError` THROTTLING_QUOTA_EXCEEDED if they grow, and beyond the limit."""
        if _weight(new) > max(self._limit, _weight(old)):
            self._refusals.note()
            raise KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, self._text)


def _weight(image: MetadataImage) -> int:
    return image.configs.weight + image.client_quotas.weight

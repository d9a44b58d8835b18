"""A limit on the memory of dynamic configs and client quotas."""

from typing import TYPE_CHECKING

from barnabas.server.config.own import CONFIGS_BYTES
from barnabas.server.coordinators.core.allowance import Allowance
from barnabas.server.requests.limit_log import LimitLog
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.metadata.image import MetadataImage


class ConfigSizeLimit:
    """Checks each metadata change against the limit, before the change is appended.

    Replay is not checked, so an existing metadata log always loads.
    """

    def __init__(self, config: BrokerConfig, clock: Clock) -> None:
        limit = config.get_int(CONFIGS_BYTES)
        self._text = (
            f"Configs and quotas have reached {CONFIGS_BYTES}={limit}: "
            "delete some, or raise the setting."
        )
        self._allowance = Allowance(
            limit, LimitLog(clock, f"requests are refused. {self._text}").note
        )

    def admit(self, old: MetadataImage, new: MetadataImage) -> None:
        """Refuse a change that makes the configs and quotas grow beyond the limit.

        Raises `KafkaError` THROTTLING_QUOTA_EXCEEDED.
        """
        self._allowance.total = before = _weight(old)
        if not self._allowance.fits(_weight(new) - before, 0, known=True):
            self._allowance.note_refusal()
            raise KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, self._text)


def _weight(image: MetadataImage) -> int:
    return image.configs.weight + image.client_quotas.weight

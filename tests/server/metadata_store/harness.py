"""A metadata log on a simulated host."""

from collections.abc import Callable
from typing import Any

from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.internode import Connector
from barnabas.server.log.errors import StorageError
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.record_types import ConfigRecord
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.kraft.quorum_settings import MetadataLogSettings
from barnabas.testing.sim.world import SimWorld
from barnabas.wire.errors import ErrorCode, KafkaError

ROOT = "/data"
DIRECTORY = f"{ROOT}/__cluster_metadata-0"
CONFIG = BrokerConfig.from_properties(default_properties(ROOT))


class Running:
    """A metadata log with what a node would put around it."""

    def __init__(self, ports: Ports, **changes: Any) -> None:
        self.ports = ports
        self.failures: list[BaseException] = []
        settings = MetadataLogSettings.single(DIRECTORY, 1, bytes([7] * 16), "cluster")
        self.log = MetadataLog(
            settings._replace(**changes), ports, Connector(ports, CONFIG), self.failures.append
        )

    async def put(self, name: str, value: str | None = "v") -> str:
        """Set a config of a made-up topic; the reply names it."""

        def decide(image: MetadataImage) -> Decision[str]:
            del image
            return Decision([ConfigRecord(2, "t", name, value)], name)

        return await self.log.submit(decide)

    @property
    def values(self) -> dict[str, str]:
        """What was put and is committed."""
        return dict(self.log.image.configs.of(2, "t"))


async def started(ports: Ports, **changes: Any) -> Running:
    """A started metadata log."""
    ports.disk.make_dirs(ROOT)
    ports.disk.sync_dir("/")
    running = Running(ports, **changes)
    await running.log.start()
    return running


def run(test: Callable[[SimWorld], Any], *, seed: int = 1) -> None:
    """Run `test` in a calm world."""
    world = SimWorld(seed)
    world.run(test(world))


def refused(error: BaseException) -> ErrorCode:
    """The code of a Kafka error."""
    assert isinstance(error, KafkaError)
    return error.code


__all__ = ["DIRECTORY", "ROOT", "Running", "StorageError", "refused", "run", "started"]

"""Finalised feature levels."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.features import (
    ELR_VERSION,
    KRAFT_VERSION,
    METADATA_VERSION,
    MV_MINIMUM,
    LevelRange,
    supported_features,
)
from barnabas.server.metadata.image.changes import MapDelta
from barnabas.server.metadata.record_types import FeatureLevelRecord


class FeaturesImage(NamedTuple):
    """The cluster's finalised feature levels.

    `metadata_version` is None until the log sets it. `finalized` has every other feature whose
    level is above 0.
    """

    metadata_version: int | None
    finalized: Mapping[str, int]

    @classmethod
    def empty(cls) -> FeaturesImage:
        """The image before any record has set a level."""
        return cls(None, {})

    def level(self, name: str) -> int:
        """The finalised level, 0 when the feature is off."""
        if name == METADATA_VERSION:
            return self.metadata_version or 0
        return self.finalized.get(name, 0)

    @property
    def elr_enabled(self) -> bool:
        """Whether eligible leader replicas are kept (KIP-966)."""
        return self.finalized.get(ELR_VERSION, 0) > 0

    @property
    def version(self) -> int:
        """The level of metadata.version; the lowest that Kafka 4 supports if it is not set."""
        return MV_MINIMUM if self.metadata_version is None else self.metadata_version

    def levels(self) -> dict[str, int]:
        """Every finalised level, including metadata.version, as ApiVersions lists them."""
        levels = dict(self.finalized)
        if self.metadata_version is not None:
            levels[METADATA_VERSION] = self.metadata_version
        return levels

    def records(self) -> Iterator[FeatureLevelRecord]:
        """Yield the records that recreate these levels, for a snapshot.

        metadata.version comes first, because it determines how the other records are read.
        """
        if self.metadata_version is not None:
            yield FeatureLevelRecord(name=METADATA_VERSION, feature_level=self.metadata_version)
        for name, level in self.finalized.items():
            yield FeatureLevelRecord(name=name, feature_level=level)


class FeaturesDelta:
    """Collects the changes that FeatureLevelRecords make to a `FeaturesImage`."""

    __slots__ = ("image", "levels", "metadata_version")

    def __init__(self, image: FeaturesImage) -> None:
        self.image = image
        self.metadata_version = image.metadata_version
        self.levels: MapDelta[str, int] = MapDelta(image.finalized)

    def replay(self, record: FeatureLevelRecord) -> None:
        """Set a feature's level, or remove it at 0. Raises MetadataError if it is unsupported."""
        if record.name == METADATA_VERSION:
            allowed = supported_features()[METADATA_VERSION]
            if not allowed.min <= record.feature_level <= allowed.max:
                raise MetadataError(
                    f"metadata.version {record.feature_level} is outside of what this node "
                    f"supports ({allowed.min} to {allowed.max}, Kafka 3.3 to 4.4): a cluster with "
                    "Barnabas nodes must be formatted with --release-version 4.4, and stay there"
                )
            self.metadata_version = record.feature_level
        elif record.name == KRAFT_VERSION:
            # kraft.version is stored in control records. Ordinary records for it were once written
            # by mistake, and are ignored.
            return
        elif record.feature_level == 0:
            self.levels.remove(record.name)
        else:
            highest = supported_features().get(record.name, LevelRange(0, record.feature_level)).max
            if record.feature_level > highest:
                raise MetadataError(
                    f"{record.name} {record.feature_level} is above what this node supports "
                    f"({highest}, as Kafka 4.4): lower it with `kafka-features downgrade`"
                )
            self.levels.put(record.name, record.feature_level)

    def apply(self) -> FeaturesImage:
        """Build the image with these changes."""
        return FeaturesImage(self.metadata_version, self.levels.apply())

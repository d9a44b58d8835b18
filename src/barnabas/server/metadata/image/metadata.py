"""`MetadataImage`, which joins all areas of the metadata, and its position in the log."""

from collections.abc import Iterator
from typing import NamedTuple

from barnabas.server.metadata.image.acls import AclsImage
from barnabas.server.metadata.image.cluster import ClusterImage
from barnabas.server.metadata.image.configs import ConfigsImage
from barnabas.server.metadata.image.features import FeaturesImage
from barnabas.server.metadata.image.producer_ids import ProducerIdsImage
from barnabas.server.metadata.image.quotas import ClientQuotasImage
from barnabas.server.metadata.image.scram import ScramImage
from barnabas.server.metadata.image.tokens import DelegationTokensImage
from barnabas.server.metadata.image.topics import TopicsImage
from barnabas.server.metadata.tags import LEDGER, put_tag
from barnabas.wire.message import Message


class Provenance(NamedTuple):
    """The offset, epoch and timestamp of the last record in an image; all -1 for an empty image."""

    offset: int
    epoch: int
    timestamp_ms: int


class MetadataImage(NamedTuple):
    """The cluster's whole metadata at one offset of the log.

    It is immutable, so it can be shared freely and replaced in one assignment.
    """

    provenance: Provenance
    features: FeaturesImage
    cluster: ClusterImage
    topics: TopicsImage
    configs: ConfigsImage
    client_quotas: ClientQuotasImage
    producer_ids: ProducerIdsImage
    acls: AclsImage
    scram: ScramImage
    delegation_tokens: DelegationTokensImage
    ledger: bytes = b""
    """The balancer's encoded state (`balancer/ledger.py`)."""

    @classmethod
    def empty(cls) -> MetadataImage:
        """The image before the first record."""
        return cls(
            Provenance(-1, -1, -1),
            FeaturesImage.empty(),
            ClusterImage.empty(),
            TopicsImage.empty(),
            ConfigsImage.empty(),
            ClientQuotasImage.empty(),
            ProducerIdsImage.empty(),
            AclsImage.empty(),
            ScramImage.empty(),
            DelegationTokensImage.empty(),
        )

    def records(self) -> Iterator[Message]:
        """Yield the records that recreate this image, in the order of Kafka's snapshots."""
        version = self.features.version
        for at, record in enumerate(self.features.records()):
            if self.ledger and not at:
                put_tag(record, LEDGER, self.ledger)
            yield record
        yield from self.cluster.records(version)
        yield from self.topics.records(version, self.features.elr_enabled)
        yield from self.configs.records()
        yield from self.client_quotas.records()
        yield from self.producer_ids.records()
        yield from self.acls.records()
        yield from self.scram.records(version)
        yield from self.delegation_tokens.records(version)

"""Applies metadata records to an image, and tracks what they change."""

from collections.abc import Iterable

from barnabas.server.metadata import record_types as r
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.image.acls import AclsDelta
from barnabas.server.metadata.image.cluster import ClusterDelta
from barnabas.server.metadata.image.configs import ConfigsDelta
from barnabas.server.metadata.image.features import FeaturesDelta
from barnabas.server.metadata.image.metadata import MetadataImage, Provenance
from barnabas.server.metadata.image.producer_ids import ProducerIdsImage
from barnabas.server.metadata.image.quotas import ClientQuotasDelta
from barnabas.server.metadata.image.scram import ScramDelta
from barnabas.server.metadata.image.tokens import DelegationTokensDelta
from barnabas.server.metadata.image.topics import TopicsDelta
from barnabas.server.metadata.tags import DEPARTED_BROKERS, LEDGER, REMOVED_TOPICS, get_tag
from barnabas.wire.message import Message


class MetadataDelta:
    """The changes that replayed records make on top of `image`.

    There is one field for each area of the image, such as topics or ACLs. It stays None until a
    record touches that area. If `replay` raises MetadataError, the delta is half updated and must
    be discarded.
    """

    __slots__ = (
        "acls",
        "client_quotas",
        "cluster",
        "configs",
        "delegation_tokens",
        "features",
        "image",
        "ledger",
        "producer_ids",
        "scram",
        "topics",
    )

    def __init__(self, image: MetadataImage) -> None:
        self.image = image
        self.features: FeaturesDelta | None = None
        self.cluster: ClusterDelta | None = None
        self.topics: TopicsDelta | None = None
        self.configs: ConfigsDelta | None = None
        self.client_quotas: ClientQuotasDelta | None = None
        self.producer_ids: ProducerIdsImage | None = None
        self.acls: AclsDelta | None = None
        self.scram: ScramDelta | None = None
        self.delegation_tokens: DelegationTokensDelta | None = None
        self.ledger: bytes | None = None

    @property
    def empty(self) -> bool:
        """Whether no record has touched any area."""
        return all(getattr(self, name) is None for name in self.__slots__ if name != "image")

    def replay_all(self, records: Iterable[Message]) -> None:
        """Replay records in order. Raises MetadataError."""
        for record in records:
            self.replay(record)

    def replay(self, record: Message) -> None:
        """Replay one record. Raises MetadataError if it contradicts the current state."""
        match record:
            case r.TopicRecord():
                self._topics().create(record)
            case r.PartitionRecord():
                self._topics().put_partition(record)
            case r.PartitionChangeRecord():
                self._topics().change_partition(record)
            case r.RemoveTopicRecord():
                self._configs().remove_topic(self._topics().remove(record))
            case r.ClearElrRecord():
                self._topics().clear_elr(record)
            case r.ConfigRecord():
                self._configs().replay(record)
            case r.FeatureLevelRecord():
                self._features().replay(record)
                self.ledger = get_tag(record, LEDGER) or self.ledger
            case r.ClientQuotaRecord():
                self._quotas().replay(record)
            case r.ProducerIdsRecord():
                self.producer_ids = ProducerIdsImage(record.next_producer_id)
            case r.NoOpRecord() if ids := get_tag(record, REMOVED_TOPICS):
                self._topics().removed += (ids[at : at + 16] for at in range(0, len(ids), 16))
            case r.NoOpRecord() if departed := get_tag(record, DEPARTED_BROKERS):
                self._cluster().restore_departed(departed)
            case r.NoOpRecord() if ledger := get_tag(record, LEDGER):
                self.ledger = ledger
            case r.NoOpRecord() | r.ZkMigrationStateRecord():
                # Neither record changes the image. Kafka's controller writes a NoOpRecord as a
                # heartbeat. A ZkMigrationStateRecord is left over from a finished migration from
                # ZooKeeper.
                return
            case _:
                if not (self._replay_cluster(record) or self._replay_security(record)):
                    raise MetadataError(f"{record.NAME} cannot be replayed")

    def apply(self, provenance: Provenance) -> MetadataImage:
        """Build the new image. `provenance` identifies the last record that was replayed."""
        old = self.image
        return MetadataImage(
            provenance,
            old.features if self.features is None else self.features.apply(),
            old.cluster if self.cluster is None else self.cluster.apply(),
            old.topics if self.topics is None else self.topics.apply(),
            old.configs if self.configs is None else self.configs.apply(),
            old.client_quotas if self.client_quotas is None else self.client_quotas.apply(),
            old.producer_ids if self.producer_ids is None else self.producer_ids,
            old.acls if self.acls is None else self.acls.apply(),
            old.scram if self.scram is None else self.scram.apply(),
            old.delegation_tokens
            if self.delegation_tokens is None
            else self.delegation_tokens.apply(),
            old.ledger if self.ledger is None else self.ledger,
        )

    def _replay_cluster(self, record: Message) -> bool:
        match record:
            case r.RegisterBrokerRecord():
                self._cluster().register_broker(record)
            case r.UnregisterBrokerRecord():
                self._cluster().unregister_broker(record)
            case r.RegisterControllerRecord():
                self._cluster().register_controller(record)
            case r.UnregisterControllerRecord():
                self._cluster().controllers.remove(record.controller_id)
            case r.BrokerRegistrationChangeRecord():
                self._cluster().change_broker(record)
            case r.FenceBrokerRecord():
                self._cluster().set_fenced(record.id, record.epoch, True)
            case r.UnfenceBrokerRecord():
                self._cluster().set_fenced(record.id, record.epoch, False)
            case _:
                return False
        return True

    def _replay_security(self, record: Message) -> bool:
        match record:
            case r.AccessControlEntryRecord():
                self._acls().add(record)
            case r.RemoveAccessControlEntryRecord():
                self._acls().remove(record)
            case r.UserScramCredentialRecord():
                self._scram().put(record)
            case r.RemoveUserScramCredentialRecord():
                self._scram().remove(record)
            case r.DelegationTokenRecord():
                self._tokens().put(record)
            case r.RemoveDelegationTokenRecord():
                self._tokens().remove(record)
            case _:
                return False
        return True

    def _features(self) -> FeaturesDelta:
        if self.features is None:
            self.features = FeaturesDelta(self.image.features)
        return self.features

    def _cluster(self) -> ClusterDelta:
        if self.cluster is None:
            self.cluster = ClusterDelta(self.image.cluster)
        return self.cluster

    def _topics(self) -> TopicsDelta:
        if self.topics is None:
            self.topics = TopicsDelta(self.image.topics)
        return self.topics

    def _configs(self) -> ConfigsDelta:
        if self.configs is None:
            self.configs = ConfigsDelta(self.image.configs)
        return self.configs

    def _quotas(self) -> ClientQuotasDelta:
        if self.client_quotas is None:
            self.client_quotas = ClientQuotasDelta(self.image.client_quotas)
        return self.client_quotas

    def _acls(self) -> AclsDelta:
        if self.acls is None:
            self.acls = AclsDelta(self.image.acls)
        return self.acls

    def _scram(self) -> ScramDelta:
        if self.scram is None:
            self.scram = ScramDelta(self.image.scram)
        return self.scram

    def _tokens(self) -> DelegationTokensDelta:
        if self.delegation_tokens is None:
            self.delegation_tokens = DelegationTokensDelta(self.image.delegation_tokens)
        return self.delegation_tokens

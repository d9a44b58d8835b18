"""Computes the delta between two images by comparing them.

Publishers expect a delta with every new image. Replay normally produces it, but not when a snapshot
is loaded or when the first image is published after a long replay.
"""

from collections.abc import Mapping
from typing import TypeVar

from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.acls import AclsDelta
from barnabas.server.metadata.image.changes import MapDelta
from barnabas.server.metadata.image.cluster import ClusterDelta
from barnabas.server.metadata.image.configs import ConfigsDelta
from barnabas.server.metadata.image.features import FeaturesDelta
from barnabas.server.metadata.image.quotas import ClientQuotasDelta
from barnabas.server.metadata.image.scram import ScramDelta
from barnabas.server.metadata.image.tokens import DelegationTokensDelta
from barnabas.server.metadata.image.topics import Topic, TopicDelta, TopicsDelta, TopicsImage

K = TypeVar("K")
L = TypeVar("L")
V = TypeVar("V")


def difference(old: MetadataImage, new: MetadataImage) -> MetadataDelta:
    """The delta that turns `old` into `new`."""
    delta = MetadataDelta(old)
    if old.features != new.features:
        delta.features = FeaturesDelta(old.features)
        delta.features.metadata_version = new.features.metadata_version
        _fill(delta.features.levels, new.features.finalized)
    if old.cluster != new.cluster:
        delta.cluster = ClusterDelta(old.cluster)
        _fill(delta.cluster.brokers, new.cluster.brokers)
        _fill(delta.cluster.controllers, new.cluster.controllers)
        delta.cluster.departed = dict(new.cluster.departed)
    if old.topics.by_id != new.topics.by_id or old.topics.removed != new.topics.removed:
        delta.topics = _topics(old.topics, new.topics)
    if old.configs != new.configs:
        delta.configs = ConfigsDelta(old.configs)
        delta.configs.changed = _nested(old.configs.resources, new.configs.resources)
    if old.client_quotas != new.client_quotas:
        delta.client_quotas = ClientQuotasDelta(old.client_quotas)
        delta.client_quotas.changed = _nested(
            old.client_quotas.entities, new.client_quotas.entities
        )
    if old.producer_ids != new.producer_ids:
        delta.producer_ids = new.producer_ids
    if old.ledger != new.ledger:
        delta.ledger = new.ledger
    if old.acls != new.acls:
        delta.acls = AclsDelta(old.acls)
        _fill(delta.acls.acls, new.acls.acls)
    if old.scram != new.scram:
        delta.scram = ScramDelta(old.scram)
        _fill(delta.scram.credentials, new.scram.credentials)
    if old.delegation_tokens != new.delegation_tokens:
        delta.delegation_tokens = DelegationTokensDelta(old.delegation_tokens)
        _fill(delta.delegation_tokens.tokens, new.delegation_tokens.tokens)
    return delta


def _topics(old: TopicsImage, new: TopicsImage) -> TopicsDelta:
    delta = TopicsDelta(old)
    delta.deleted = {key: topic for key, topic in old.by_id.items() if key not in new.by_id}
    known = set(old.removed)
    delta.removed = [each for each in new.removed if each not in known]
    for topic_id, topic in new.by_id.items():
        before = old.by_id.get(topic_id)
        if before == topic:
            continue
        change = TopicDelta(before or Topic(topic.name, topic_id, {}), created=before is None)
        _fill(change.partitions, topic.partitions)
        delta.changed[topic_id] = change
        if before is None:
            delta.created_names[topic.name] = topic_id
    return delta


def _nested(
    old: Mapping[K, Mapping[L, V]], new: Mapping[K, Mapping[L, V]]
) -> dict[K, MapDelta[L, V]]:
    return {
        key: _fill(MapDelta(old.get(key, {})), new.get(key, {}))
        for key in {**old, **new}
        if old.get(key) != new.get(key)
    }


def _fill(delta: MapDelta[K, V], new: Mapping[K, V]) -> MapDelta[K, V]:
    for key in delta.base:
        if key not in new:
            delta.remove(key)
    for key, value in new.items():
        if delta.base.get(key) != value:
            delta.put(key, value)
    return delta

"""Keeps an event store's replicas on brokers that serve stores.

Apache Kafka and releases before 0.7 ignore the store's config. As leaders they would refuse its
calls, and accept Produce and DeleteRecords. A broker's registration states its release.
"""

from collections.abc import Collection, Iterable, Mapping

from barnabas.placement.nodes import NO_STORES, release_of, serves_stores
from barnabas.server.config.own import EVENTS
from barnabas.server.config.topics import store_partitions
from barnabas.server.metadata.image import MetadataImage, Partition
from barnabas.wire.errors import ErrorCode, KafkaError


def without_stores(image: MetadataImage) -> set[int]:
    """The registered brokers that do not serve stores."""
    brokers = image.cluster.brokers.values()
    return {each.id for each in brokers if not serves_stores(release_of(each.incarnation_id))}


def unfit_brokers(image: MetadataImage, configs: Mapping[str, str]) -> set[int]:
    """The brokers that must get no replica of a topic with these configs."""
    return without_stores(image) if store_partitions(configs) else set()


def check_fit(unfit: Collection[int], replicas: Iterable[int], code: ErrorCode) -> None:
    """Raise KafkaError `code` if one of the replicas is on an unfit broker."""
    for broker in replicas if unfit else ():
        if broker in unfit:
            text = f"Broker {broker} cannot hold a replica of an event store: {NO_STORES}."
            raise KafkaError(code, text)


def check_new_store(
    image: MetadataImage, configs: Mapping[str, str], partitions: Collection[Partition]
) -> None:
    """Raise KafkaError INVALID_CONFIG if `configs` make a store of partitions that can't be one."""
    if not (wanted := store_partitions(configs)):
        return
    if wanted > len(partitions):
        text = f"{EVENTS} is {wanted}, but the topic has only {len(partitions)} partition(s)."
        raise KafkaError(ErrorCode.INVALID_CONFIG, text)
    replicas = (broker for each in partitions for broker in each.replicas)
    check_fit(without_stores(image), replicas, ErrorCode.INVALID_CONFIG)

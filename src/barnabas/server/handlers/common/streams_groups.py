"""Helpers shared by the handlers of the streams group APIs."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from barnabas.server.metadata.features import STREAMS_VERSION

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.wire.messages import streams_group_describe_response as described
    from barnabas.wire.messages import streams_group_heartbeat_request as sent


def streams_groups_enabled(broker: Broker) -> bool:
    """Whether the node's configuration and the cluster's features allow streams groups."""
    protocols = broker.context.config.get_list("group.coordinator.rebalance.protocols")
    return "streams" in protocols and broker.image.features.level(STREAMS_VERSION) >= 1


def topics_of(subtopologies: Iterable[sent.Subtopology | described.Subtopology]) -> list[str]:
    """All topics that a topology names, each once."""
    names: set[str] = set()
    for each in subtopologies:
        names.update(each.source_topics, each.repartition_sink_topics)
        names.update(topic.name for topic in each.repartition_source_topics)
        names.update(topic.name for topic in each.state_changelog_topics)
    return sorted(names)

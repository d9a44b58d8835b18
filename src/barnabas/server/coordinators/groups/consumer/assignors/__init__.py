"""Kafka's assignors for consumer groups: pure functions from a group to its target assignment."""

from collections.abc import Callable
from typing import Final

from barnabas.server.coordinators.groups.consumer.assignors.range_ import assign_range
from barnabas.server.coordinators.groups.consumer.assignors.spec import Assignment, GroupSpec
from barnabas.server.coordinators.groups.consumer.assignors.uniform import assign_uniform

ASSIGNORS: Final[dict[str, Callable[[GroupSpec], Assignment]]] = {
    "uniform": assign_uniform,
    "range": assign_range,
}
"""The assignors, by their names in `group.consumer.assignors`."""

CLASS_NAMES: Final = {
    "org.apache.kafka.coordinator.group.assignor.UniformAssignor": "uniform",
    "org.apache.kafka.coordinator.group.assignor.RangeAssignor": "range",
}
"""Java class name -> assignor name. Kafka's configuration accepts either."""

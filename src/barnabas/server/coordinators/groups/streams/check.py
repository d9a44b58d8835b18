"""The checks of a StreamsGroupHeartbeat that do not depend on the group's state."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.streams.member import JOINING, LEFT_TEMPORARILY
from barnabas.server.coordinators.groups.streams.topology import MAX_TASKS
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.wire.messages.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest

MAX_ENTRIES: Final = 20_000
"""Limits the total of a heartbeat's tags and its topology's topics, configs and copartitions."""
MAX_ID_BYTES: Final = 32_767
"""Limits the length of ids. Record keys store group and member ids with a 16-bit length."""
MAX_SUBTOPOLOGY_ID: Final = 255


def check_size(request: StreamsGroupHeartbeatRequest) -> None:
    """Raise `KafkaError` INVALID_REQUEST if the request is so large that it would stall the node."""
    total = 0
    for count in _entries(request):
        total += count
        if total > MAX_ENTRIES:
            raise _invalid(f"A topology and tags can have {MAX_ENTRIES} entries in all.")
    for tasks in (request.active_tasks, request.standby_tasks, request.warmup_tasks):
        if tasks and (len(tasks) > MAX_TASKS or sum(len(t.partitions) for t in tasks) > MAX_TASKS):
            raise _invalid(f"A member can have {MAX_TASKS} tasks.")
    if max(len(request.task_offsets or ()), len(request.task_end_offsets or ())) > MAX_TASKS:
        raise _invalid(f"A member can report the offsets of {MAX_TASKS} tasks.")


def _entries(request: StreamsGroupHeartbeatRequest) -> Iterator[int]:
    yield len(request.client_tags or ())
    for each in request.topology.subtopologies if request.topology else ():
        yield 1 + len(each.source_topics) + len(each.repartition_sink_topics)
        for topics in (each.repartition_source_topics, each.state_changelog_topics):
            yield from (1 + len(topic.topic_configs) for topic in topics)
        for group in each.copartition_groups:
            yield 1 + len(group.source_topics) + len(group.repartition_source_topics)


def check_request(request: StreamsGroupHeartbeatRequest) -> None:
    """Raise `KafkaError` INVALID_REQUEST or STREAMS_INVALID_TOPOLOGY for a malformed request."""
    subtopologies = request.topology.subtopologies if request.topology else []
    if any(each.source_topic_regex for each in subtopologies):
        raise _invalid("Streams groups do not support patterns of source topics.")
    for name, text in (
        ("member id", request.member_id),
        ("group id", request.group_id),
        ("instance id", request.instance_id),
        ("rack id", request.rack_id),
    ):
        if text is not None and (not text.strip() or len(text.encode()) > MAX_ID_BYTES):
            raise _invalid(f"The {name} must have 1 to {MAX_ID_BYTES} bytes, and not be blank.")
    epoch = request.member_epoch
    tasks = (request.active_tasks, request.standby_tasks, request.warmup_tasks)
    if epoch == JOINING:
        _check_join(request)
    elif epoch == LEFT_TEMPORARILY and request.instance_id is None:
        raise _invalid("Only a member with an instance id can leave with epoch -2.")
    elif epoch < LEFT_TEMPORARILY:
        raise _invalid("The member epoch must be at least -2.")
    elif request.topology is not None:
        raise _invalid("Only a joining member sends a topology.")
    if 0 < tasks.count(None) < len(tasks):
        raise _invalid("Active, standby and warm-up tasks must be sent together.")


def _check_join(request: StreamsGroupHeartbeatRequest) -> None:
    if request.rebalance_timeout_ms == -1:
        raise _invalid("A joining member must send its rebalance timeout.")
    if (request.active_tasks, request.standby_tasks, request.warmup_tasks) != ([], [], []):
        raise _invalid("A joining member must send empty lists of tasks.")
    if request.topology is None:
        raise _invalid("A joining member must send its topology.")
    for each in request.topology.subtopologies:
        if len(each.subtopology_id) > MAX_SUBTOPOLOGY_ID:
            raise _invalid(f"The id of a subtopology can have {MAX_SUBTOPOLOGY_ID} characters.")
        for topic in each.state_changelog_topics:
            if topic.partitions:
                text = f"Changelog topic {topic.name} must leave its partition count at 0."
                raise KafkaError(ErrorCode.STREAMS_INVALID_TOPOLOGY, text)


def _invalid(text: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, text)

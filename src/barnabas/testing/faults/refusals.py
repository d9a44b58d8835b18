"""Builds error responses.

The error goes in the response's top-level `error_code` if it has one. Otherwise it is repeated for
each item of the request, such as each topic or group.
"""

from collections.abc import Mapping
from typing import Any, Final

from barnabas.wire.apis import Api
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Field, Message

ITEMS: Final[Mapping[str, Mapping[str, str]]] = {
    "AddPartitionsToTxn": {"v3_and_below_topics": "results_by_topic_v3_and_below"},
    "AlterConfigs": {"resources": "responses"},
    "ConsumerGroupDescribe": {"group_ids": "groups"},
    "CreatePartitions": {"topics": "results"},
    "CreateTopics": {"topics": "topics"},
    "DeleteGroups": {"groups_names": "results"},
    "DeleteTopics": {"topics": "responses", "topic_names": "responses"},
    "DescribeConfigs": {"resources": "results"},
    "DescribeGroups": {"groups": "groups"},
    "DescribeProducers": {"topics": "topics"},
    "DescribeTopicPartitions": {"topics": "topics"},
    "DescribeTransactions": {"transactional_ids": "transaction_states"},
    "ElectLeaders": {"topic_partitions": "replica_election_results"},
    "FindCoordinator": {"coordinator_keys": "coordinators"},
    "IncrementalAlterConfigs": {"resources": "responses"},
    "Metadata": {"topics": "topics"},
    "OffsetCommit": {"topics": "topics"},
    "OffsetFetch": {"topics": "topics", "groups": "groups"},
    "TxnOffsetCommit": {"topics": "topics"},
}
"""For each API, maps the request's list of items to the response's list of their results."""
_NAMES: Final = (
    *("name", "topic", "group_id", "transactional_id", "key", "partition_index", "partition_id"),
    *("topic_id", "resource_type", "resource_name"),
)
"""The fields that identify an item, which are copied from the request to the response.

A request may list plain values instead of structs, such as group ids. Each value is then copied to
the first of these fields that the response's item has.
"""
_CODES: Final = ("error_code", "partition_error_code")
_PARTITIONS: Final = ("partitions", "partition_indexes")


def can_refuse(api: Api) -> bool:
    """Whether the API's responses can carry an error for the whole request."""
    return api.name in ITEMS or any(field.name == "error_code" for field in api.response.FIELDS)


def refusal(api: Api, version: int, request: Message, error: ErrorCode) -> Message:
    """Build the response that refuses `request` with `error`, at the top level or for every item."""
    answer = api.response()
    for field in api.response.FIELDS:
        if field.name == "error_code" and field.versions[0] <= version <= field.versions[1]:
            setattr(answer, field.name, error)
            return answer
    for asked, answered in ITEMS.get(api.name, {}).items():
        (field,) = (each for each in api.response.FIELDS if each.name == answered)
        items = getattr(answer, answered)
        items += [_refused(field, each, error) for each in getattr(request, asked) or ()]
    return answer


def _refused(field: Field, asked: object, error: ErrorCode) -> Message:
    """Build the element of the response's list `field` that refuses the item `asked`.

    `asked` is an element of the request, either a struct or a plain value.
    """
    assert field.struct is not None
    item = field.struct()
    known = {each.name: each for each in field.struct.FIELDS}
    names = [name for name in _NAMES if name in known]
    if not isinstance(asked, Message):
        setattr(item, names[0], asked)
    else:
        for name in names:
            value = getattr(asked, name, None)
            if value is not None:  # the name is None if the request gives an id
                setattr(item, name, value)
    code = next((name for name in _CODES if name in known), None)
    if code is not None:
        setattr(item, code, error)
        if "error_message" in known:
            setattr(item, "error_message", None)  # noqa: B010 - `Message` does not know its fields
        return item
    (parts,) = (each for each in known.values() if each.struct is not None)
    setattr(item, parts.name, [_refused(parts, each, error) for each in _partitions(asked)])
    return item


def _partitions(topic: object) -> list[Any]:
    found: list[Any] = next(getattr(topic, name) for name in _PARTITIONS if hasattr(topic, name))
    return found

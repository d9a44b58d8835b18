"""Turns the client's errors into sentences for the page, without error codes."""

from typing import Final

from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.errors import is_denial
from barnabas.console.errors import ConsoleError
from barnabas.wire.errors import ErrorCode, KafkaError

_SHOWN: Final = 5
_NO_LEADER: Final = (
    "The partition has no leader. Start its brokers, or try again after the election."
)
_HAS_MEMBERS: Final = "The group has members. Stop them first."
_NO_COORDINATOR: Final = "The group's coordinator is not ready. Check the brokers, and try again."
_SENTENCES: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "There is no such topic or partition.",
    ErrorCode.TOPIC_ALREADY_EXISTS: "A topic of this name exists already.",
    ErrorCode.INVALID_TOPIC_EXCEPTION: "This topic cannot be used.",
    ErrorCode.INVALID_PARTITIONS: "This number of partitions is not possible.",
    ErrorCode.INVALID_REPLICATION_FACTOR: "This number of replicas is not possible.",
    ErrorCode.INVALID_CONFIG: "The config is not valid.",
    ErrorCode.INVALID_REQUEST: "The cluster refuses this.",
    ErrorCode.INVALID_RECORD: "The topic refuses this record.",
    ErrorCode.POLICY_VIOLATION: "A policy of the cluster or of the topic forbids this.",
    ErrorCode.MESSAGE_TOO_LARGE: "The record is larger than the topic's max.message.bytes.",
    ErrorCode.NOT_ENOUGH_REPLICAS: "Too few replicas are in sync. Start the brokers that are down.",
    ErrorCode.LEADER_NOT_AVAILABLE: _NO_LEADER,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: _NO_LEADER,
    ErrorCode.BROKER_NOT_AVAILABLE: "The broker is down, or there is none with this id.",
    ErrorCode.GROUP_ID_NOT_FOUND: "There is no such group.",
    ErrorCode.NON_EMPTY_GROUP: _HAS_MEMBERS,
    ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC: "Members of the group read this topic. Stop them first.",
    ErrorCode.UNKNOWN_MEMBER_ID: _HAS_MEMBERS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE: _NO_COORDINATOR,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: _NO_COORDINATOR,
    ErrorCode.SECURITY_DISABLED: "The cluster has no authorizer, so every user may do everything. "
    "Start it with --secure, or set authorizer.class.name.",
    ErrorCode.TOPIC_DELETION_DISABLED: "The cluster deletes no topics: delete.topic.enable is false.",
    ErrorCode.REQUEST_TIMED_OUT: "The cluster did not answer in time. A change may still be made.",
    ErrorCode.UNSUPPORTED_VERSION: "The cluster is too old for this.",
}


def explained(error: BaseException) -> ConsoleError:
    """Turn a client's error into the response. A missing right has the status 403, and says so.

    Without cluster logins the right is the console's and not the caller's, so the API sends 400.
    """
    text = in_words(error)
    if not _is_denied(error):
        return ConsoleError(text)
    return ConsoleError(text if "Not allowed" in text else f"Not allowed: {text}", 403)


def _is_denied(error: BaseException | None) -> bool:
    if isinstance(error, AdminError):
        return any(map(is_denial, error.failures.values()))
    return error is not None and (
        is_denial(error) or _is_denied(error.__cause__ or error.__context__)
    )


def in_words(error: BaseException) -> str:
    """Describe an error, and add the cluster's own explanation if it gave one."""
    if isinstance(error, AdminError):
        items: dict[str, list[str]] = {}
        for item, cause in error.failures.items():
            items.setdefault(in_words(cause), []).append(item_text(item))
        lines = [f"{_abridged_list(names)}: {text}" for text, names in items.items()]
        return "\n".join(lines[:_SHOWN] + ["Further errors are not shown."] * (len(lines) > _SHOWN))
    if not isinstance(error, KafkaError):
        return _without_codes(str(error))
    # For this error code, the cluster's explanation would only repeat our own sentence.
    if error.code is ErrorCode.SECURITY_DISABLED:
        return _sentence(error.code)
    return f"{_sentence(error.code)} {_without_codes(error.message or '')}".strip()


def _sentence(code: ErrorCode) -> str:
    words = code.name.lower().replace("_", " ")
    if is_denial(KafkaError(code)):
        what = words.removesuffix(" authorization failed")
        return f"Not allowed: the user lacks a right on the {what}. An ACL can grant it."
    return _SENTENCES.get(code, f"{words.capitalize()}.")


def _without_codes(text: str) -> str:
    """Replace the names of error codes in `text` with lower-case words.

    The messages of timeouts and failed deliveries quote the code of their last error.
    """
    for code in sorted(ErrorCode, key=lambda each: -len(each.name)):
        if "_" in code.name:
            text = text.replace(code.name, code.name.lower().replace("_", " "))
    return text


def _abridged_list(names: list[str]) -> str:
    more = len(names) - _SHOWN
    return ", ".join(names[:_SHOWN]) + (f" and {more} more" if more > 0 else "")

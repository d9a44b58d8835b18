"""Sends one bulk request, and works out which of its writes failed and which to retry."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from barnabas.connect.connectors.opensearch.client import Client, Refusal
from barnabas.connect.connectors.opensearch.documents import Write
from barnabas.connect.errors import ConnectError

_PATH: Final = "/_bulk?filter_path=items.*.status,items.*.error,items.*.failure_store"
_TOO_LARGE: Final = 413
_DOCUMENT_ERROR_TYPES: Final = (
    "pars",
    "mapp",
    "x_content",
    "illegal_argument",
    "action_request_valid",
    "script",
    "invalid_index_name",
)
"""Substrings of the error types that a single bad document can cause."""
_PIPELINE_ERROR: Final = re.compile(
    "processor|find_match|json|date_time|number_format|arithmetic|class_cast|null_pointer|_bounds"
)
"""The error types with which an ingest pipeline refuses a document, often with the status 500."""
_INDEX_ERROR_PHRASES: Final = ("no write index", "op_type of create", "pipeline with id")
"""Phrases that mark an error as a problem of the index, even if its type is one of the above.

Such an error affects every document, so skipping the failed ones would lose them all.
"""
_CLUSTER_ERROR: Final = re.compile(
    "node|shard|primary|replica|cluster|transport|connect|socket|timeout|interrupt|cancel|closed"
    "|engine|translog|corrupt|lock|i_o_|file|access_denied|memory"
)
"""The error types with the status 500 that come from the cluster's nodes, network or disks."""
_UNEXPLAINED_RETRIES: Final = 5
_DIVERTED: Final = Refusal(400, "mapping or pipeline error", "see the stream's failure store")
"""Elasticsearch reports a success if it puts a refused document into a failure store."""


class _Item(msgspec.Struct):
    status: int
    error: Any = None
    failure_store: str | None = None


class _Body(msgspec.Struct):
    items: list[dict[str, _Item]]


@dataclass(frozen=True, slots=True)
class Refused:
    """A failed write, with its position in the request, the error, and the index that refused it."""

    at: int
    write: Write
    refusal: Refusal
    index: str

    @property
    def is_bad_record(self) -> bool:
        """Whether the document is at fault: the error says so, or is unexplained and persists."""
        persists = self.write.unexplained > _UNEXPLAINED_RETRIES
        return is_malformed(self.refusal) or (persists and is_unexplained(self.refusal))


def is_unexplained(refusal: Refusal) -> bool:
    """Return whether one document's error is internal, and not known to be the cluster's fault."""
    return refusal.status == 500 and not _CLUSTER_ERROR.search(refusal.type)


def is_malformed(refusal: Refusal) -> bool:
    """Return whether an error is the document's fault, so that other documents can be written."""
    if refusal.status in (400, 500) and _PIPELINE_ERROR.search(refusal.type):
        return True
    if refusal.type == "illegal_state_exception" and "Pipeline processor" in refusal.reason:
        return True
    if refusal.status != 400 or any(text in refusal.reason for text in _INDEX_ERROR_PHRASES):
        return refusal.status == _TOO_LARGE
    return any(part in refusal.type for part in _DOCUMENT_ERROR_TYPES)


def send(client: Client, writes: Sequence[Write], options: str) -> list[Refused] | None:
    """Send a bulk request with `options` in its URL, and return the writes that failed.

    Returns None if the server refused the entire request because it is too large, or because one of
    its several documents is malformed. The caller must then send fewer at a time. Raises
    `RetriableError` if it is unknown which writes succeeded.
    """
    response = client.request("POST", _PATH + options, b"".join([write.lines for write in writes]))
    if (refusal := response.refusal) is not None:
        if not is_malformed(refusal):
            raise ConnectError(f"the server refuses a bulk request: {refusal}")
        return None if len(writes) > 1 else [Refused(0, writes[0], refusal, writes[0].index)]
    try:
        items = [
            each for item in msgspec.convert(response.body, _Body).items for each in item.values()
        ]
    except msgspec.ValidationError:
        items = []
    if len(items) != len(writes):
        raise ConnectError("the response to a bulk request does not list its documents")
    failed = []
    for at, (write, item) in enumerate(zip(writes, items, strict=True)):
        if item.failure_store == "used":
            failed.append(Refused(at, write, _DIVERTED, write.index))
        elif item.status >= 300 and (write.action, item.status) != ("delete", 404):
            index = item.error.get("index") if isinstance(item.error, dict) else None
            failed.append(
                Refused(at, write, Refusal.of(item.status, item.error), index or write.index)
            )
    return failed


def to_repeat(writes: Sequence[Write], failed: Sequence[Refused], *, upsert: bool) -> set[int]:
    """Return the positions of the writes that must be sent again.

    These are the writes that failed transiently, and all later writes to the same documents.
    Without the later ones, the retry would put an old update on top of a newer one.
    """
    places = {each.at for each in failed if _is_retriable(each, upsert=upsert)}
    documents = set()
    for at, write in enumerate(writes if places else ()):
        if write.id is not None and (at in places or write.place in documents):
            documents.add(write.place)
            places.add(at)
    return places


def _is_retriable(refused: Refused, *, upsert: bool) -> bool:
    """Return whether a retry may succeed.

    For an upsert, a 409 only means a concurrent write. A retry creates a missing index first.
    """
    refusal = refused.refusal
    if refusal.type == "index_not_found_exception":
        return True
    return (refusal.passes and not refused.is_bad_record) or (upsert and refusal.status == 409)

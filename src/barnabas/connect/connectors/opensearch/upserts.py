"""Applies upserts as compare-and-set writes: read each document, merge, and write if it is unchanged.

The server's own `update` action has two faults. It takes no external version, so a request that
timed out can still undo a newer one. And it turns every number of the document into a double.

A stored document is replaced only at the sequence number that was read. A missing one is written
with the lowest external version that the server accepts. Unlike `create`, that also fails if the
document has been written and deleted since.

Only one write to a document can meet such a condition, so a request's writes to it are merged. A
dry run first finds the records that the mapping refuses, which merging would hide.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from barnabas.connect.connectors.opensearch import bulk
from barnabas.connect.connectors.opensearch.documents import Write, action_line
from barnabas.connect.connectors.opensearch.indices import Indices, Stored
from barnabas.connect.connectors.opensearch.versions import current_version

_NEVER: Final = f',"if_seq_no":{1 << 62},"if_primary_term":1'
"""A condition that no document meets. The server parses a document before it checks that."""
_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def merged(old: bytes, new: bytes) -> bytes:
    """Merge JSON as the server's update does, object by object. Values keep their exact text."""
    if not old[:1] == new[:1] == b"{":
        return new
    fields = _fields(old)
    for name, value in _fields(new).items():
        fields[name] = msgspec.Raw(merged(bytes(fields.get(name, b"")), bytes(value)))
    # Another writer's document may have line ends, which would end the action in a bulk request.
    return msgspec.json.encode(fields).replace(b"\n", b" ")


def _with(write: Write, source: bytes, condition: str) -> Write:
    """Return a write that stores `source` on a condition, or deletes if `source` is empty."""
    action = "index" if source else "delete"
    head = action_line(action, write.index, write.id, condition).encode()
    return replace(write, action=action, lines=head + (source and source + b"\n"))


def _combined(writes: Sequence[Write], stored: Stored, deleted_version: int) -> Write:
    source = bytes(stored.source)
    for write in writes:
        source = merged(source, write.source)
    if stored.found:
        condition = f',"if_seq_no":{stored.seq_no},"if_primary_term":{stored.primary_term}'
    else:
        condition = f',"version":{deleted_version + 1},"version_type":"external"'
    return _with(writes[-1], source, condition)


def send(indices: Indices, writes: Sequence[Write]) -> list[bulk.Refused] | None:
    """Apply updates and deletes. Returns as `bulk.send` does, and raises `Unreadable`."""
    places = list(dict.fromkeys(write.place for write in writes))
    stored = dict(zip(places, indices.read(places), strict=True))
    failed: dict[int, bulk.Refused] = {}
    updates = [at for at, write in enumerate(writes) if write.action == "update"]
    if updates and len(places) < len(writes):
        tried = indices.send([_with(writes[at], writes[at].source, _NEVER) for at in updates])
        if tried is None:
            return None
        failed = {updates[each.at]: each for each in tried if each.refusal.status != 409}
    pending: dict[tuple[str, str], list[int]] = {}
    for at, write in enumerate(writes):
        if at not in failed:
            pending.setdefault(write.place, []).append(at)
    # A read does not show a deleted document's version. The first attempt's conflict does.
    deleted: dict[tuple[str, str], int] = {}
    while groups := list(pending.items()):
        if deleted:
            stored = dict(zip(pending, indices.read(list(pending)), strict=True))
        refused = indices.send(
            [
                _combined([writes[at] for at in group], stored[place], deleted.get(place, 0))
                for place, group in groups
            ]
        )
        if refused is None:
            return None
        pending = {}
        for each in refused:
            place, group = groups[each.at]
            if each.refusal.status == 409 and place not in deleted:
                pending[place], deleted[place] = group, current_version(each.refusal.reason) or 0
            elif len(group) > 1 and (each.is_bad_record or bulk.is_unexplained(each.refusal)):
                return None
            else:
                failed |= dict.fromkeys(group, each)
    return [replace(failed[at], at=at, write=writes[at]) for at in sorted(failed)]

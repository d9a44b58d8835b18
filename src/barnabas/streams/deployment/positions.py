"""Decides at which offset an input resumes, so that the state gets each record once. Pure.

An offset that the application committed always has metadata, and is trusted. The application also
keeps a copy of each offset in its manifest topic (`manifest.py`). That copy is consulted if the
group's offset is missing, if a tool has set the group's offset, or if a topic was restored from a
backup.
"""

from collections.abc import Mapping
from typing import NamedTuple

from barnabas import OffsetAndMetadata
from barnabas.streams.deployment.manifest import InputPosition, Manifest
from barnabas.streams.deployment.parts import reads
from barnabas.streams.deployment.verdict import Verdict, reset_advice
from barnabas.wire.lineage import Kinship
from barnabas.wire.lineage import Verdict as Lineage
from barnabas.wire.partitions import TopicPartition


class SavedPosition(NamedTuple):
    """The manifest's copy of an offset, and whether it still means the same in its topic."""

    position: InputPosition
    lineage: Lineage


class WouldRepeat(Exception):
    """Resuming could add records to state that already has them. The message gives a remedy."""


def committed_by_task(committed: OffsetAndMetadata | None) -> bool:
    """Whether a task committed this offset. Offsets that a tool has set have no metadata."""
    return committed is not None and bool(committed.metadata)


def no_offset(application_id: str, problem: object) -> str:
    """Return the error message for an input without an offset, under `auto.offset.reset=none`."""
    return (
        f"Cannot read on: {problem}. Set auto.offset.reset=earliest, or choose the offsets with "
        f"`admin.alter_consumer_group_offsets` or `barnabas groups reset-offsets {application_id}`."
    )


def resume_all(
    application_id: str,
    manifest: Manifest,
    offsets: Mapping[TopicPartition, OffsetAndMetadata | None],
    saved: Mapping[TopicPartition, SavedPosition],
    verdict: Verdict,
) -> dict[TopicPartition, OffsetAndMetadata]:
    """Return the offsets at which inputs resume: the group's, corrected from the manifest's copy.

    If resuming would add records to the state again, a refusal is added to `verdict`.
    """
    found = {name: at for name, at in offsets.items() if at is not None}
    sums = [p for p in manifest.parts if p.is_store and p.retired_at is None and not p.holds_rows]
    for name, (position, lineage) in saved.items():
        try:
            found[name] = resume(
                application_id,
                offsets[name],
                position,
                lineage,
                restored=position.home != manifest.home,
                accumulates=any(reads(part, position.topic) for part in sums),
            )
        except WouldRepeat as error:
            verdict.refusals.append(f"{error} {reset_advice(application_id)}")
    return found


def resume(
    application_id: str,
    committed: OffsetAndMetadata | None,
    saved: InputPosition,
    lineage: Lineage,
    *,
    restored: bool,
    accumulates: bool,
) -> OffsetAndMetadata:
    """Return the offset and metadata at which an input partition resumes. Raises `WouldRepeat`.

    Args:
        committed, saved: The group's offset, and the manifest's copy.
        lineage: Whether the topic still has the records that it had when the copy was written, so
            that the copied offset means the same. See `wire/lineage.py`.
        restored: Whether `saved` comes from a backup.
        accumulates: Whether the input feeds state that a repeated record would change.
    """
    name = f"{saved.topic}-{saved.partition}"
    tool = f"barnabas groups reset-offsets {application_id} --topic {saved.topic}:{saved.partition}"
    if lineage.kinship is Kinship.OURS:
        if committed is None or (
            restored and committed.metadata and committed.offset > saved.offset
        ):
            return OffsetAndMetadata(saved.offset, saved.metadata)
        if committed.metadata:
            return committed
        if not saved.metadata:
            return OffsetAndMetadata(saved.offset)
        if committed.offset >= saved.offset:
            return OffsetAndMetadata(committed.offset, saved.metadata)
        if accumulates:
            raise WouldRepeat(
                f"The offset of {name} was moved back to {committed.offset}, but the state has the "
                f"records before {saved.offset}. To undo that, run `{tool} --to {saved.offset} "
                "--execute`."
            )
        return committed
    if committed is not None and (restored or not committed.metadata):
        return OffsetAndMetadata(committed.offset, committed.metadata or saved.metadata)
    if accumulates and saved.offset:
        raise WouldRepeat(
            f"The state has records that {name} no longer has: {lineage.reason}. To keep the state "
            f"and add the topic's records to it, run `{tool} --to {lineage.resume_at or 'beginning'} "
            "--execute`."
        )
    return OffsetAndMetadata(lineage.resume_at or 0, saved.metadata)

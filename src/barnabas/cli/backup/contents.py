"""Selects the topics to restore, and describes what a backup contains and what it lacks."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Final

from msgspec.structs import replace

from barnabas.backup.manifest import Manifest, time_text
from barnabas.backup.repository import Repository
from barnabas.backup.selection import NEVER_COPIED, Selection
from barnabas.cli.log.dirs import size_text
from barnabas.operations.exits import Exit, Failure
from barnabas.records.stored_segment import DamagedObject
from barnabas.server.metadata.controller.topic_names import check_topic_name
from barnabas.wording import counted

_SEALED: Final = "A topic with passwords needs --secrets-key-file. "


def selected(
    repository: Repository,
    manifest: Manifest,
    patterns: Sequence[str],
    exclude: Sequence[str],
    *,
    with_schemas: bool,
) -> Manifest:
    """Return a copy of `manifest` with only the chosen topics.

    `with_schemas` includes the schema registry's topic even if no pattern matches it. Raises
    `Failure` if a pattern matches no topic.
    """
    names = {topic.name for topic in manifest.topics}
    for name in names:  # the names will be used in file paths
        check_topic_name(name)
    for pattern in (*patterns, *(each for each in exclude if each not in NEVER_COPIED)):
        if not any(fnmatchcase(name, pattern) for name in names):
            raise Failure(
                f"Backup {manifest.number} has no topic {pattern!r}.",
                Exit.NOT_FOUND,
                _SEALED * bool(manifest.sealed_topics) + _where_to_find(repository, pattern),
            )
    schemas = manifest.schemas_topic if with_schemas else ""
    is_chosen = Selection(patterns, exclude, schemas).has
    return replace(
        manifest,
        topics=tuple(each for each in manifest.topics if is_chosen(each.name)),
        offsets=tuple(each for each in manifest.offsets if is_chosen(each.topic)),
        shares=tuple(each for each in manifest.shares if is_chosen(each.topic)),
        losses=tuple(each for each in manifest.losses if is_chosen(each.topic)),
    )


def _newest_first(repository: Repository) -> Iterator[Manifest]:
    for number in reversed(repository.numbers()):
        with suppress(DamagedObject, FileNotFoundError):
            yield repository.manifest(number)


def _where_to_find(repository: Repository, pattern: str) -> str:
    """A hint for a topic that the chosen backup lacks. It names the last backup that has it."""
    for each in _newest_first(repository):
        if any(fnmatchcase(topic.name, pattern) for topic in each.topics):
            return f"The last backup that has it is {each.number}. Pick it with --backup {each.number}."
    return "`barnabas backup list -o json` shows each backup's topics."


def described(repository: Repository, manifest: Manifest) -> Iterator[str]:
    """The lines that a restore prints before it writes anything."""
    yield f"Backup {manifest.number} of {time_text(manifest.time_ms)} has:"
    for topic in manifest.topics:
        offsets = counted(sum(each.end - each.start for each in topic.partitions), "offset")
        stale = topic.stale_since_ms and f", as of {time_text(topic.stale_since_ms)}"
        partitions = counted(len(topic.partitions), "partition")
        yield f"  {topic.name}: {offsets} in {partitions}, {size_text(topic.size)}{stale or ''}"
    counts = {
        "consumer group": len({each.group for each in manifest.offsets}),
        "share group": len({each.group for each in manifest.shares}),
        "group or broker config": sum(len(each.values) for each in manifest.configs),
        "ACL": len(manifest.acls),
        "quota": len(manifest.quotas),
    }
    logins = "encrypted logins" if manifest.secrets else "no logins"
    yield f"  {', '.join(counted(count, what) for what, count in counts.items())}, {logins}"
    yield from manifest.omissions
    yield from (f"warning: {line}" for line in failure_lines(manifest))
    existing = repository.numbers()
    if manifest.last_complete in existing:
        yield f"The last complete backup, of one moment, is --backup {manifest.last_complete}."
    for loss in manifest.losses:
        if loss.backup in existing and loss.backup != manifest.number:
            yield f"warning: {loss}"
    # A backup without the field `security` is from an earlier release, which did not record lost
    # records. So compare it with the other backups, to find topics that were deleted and created
    # again.
    if manifest.security is None:
        ids = {topic.name: topic.id for topic in manifest.topics}
        for other in _newest_first(repository):
            for name in [t.name for t in other.topics if ids.get(t.name, t.id) != t.id]:
                del ids[name]
                yield f"warning: Backup {other.number} has another topic with the name {name}."


def failure_lines(manifest: Manifest) -> Iterator[str]:
    """Yield a message for each topic that the backup could not read."""
    for topic, reason in manifest.failures.items():
        yield f"Backup {manifest.number} is partial. It could not read {topic}: {reason}"

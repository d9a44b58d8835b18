"""The sink's task: buffers writes, sends them in order, and handles the server's refusals.

The position is the consumer group's offset, which is committed only when the buffer is empty. A
restart therefore replays some records, and loses none. What makes a replay harmless depends on the
ids:

- With ids from keys, the offset is the document's version, so an old record can't replace a newer
  one (see `versions.py`). Upserts are applied again in order (see `upserts.py`).
- With ids from offsets, a replayed record gets the same id as before, and adds no document.
- A data stream detects a repeated id only in its newest index. After a start or a failure, the task
  therefore searches for ids made from offsets before it writes them.
- With ids that the server generates, a replay does store duplicates.

A topic that is created again or restored reuses offsets, so ids from offsets could overwrite
unrelated documents. The task checks for this, and fails unless `on.topic.restore=resume`.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache
from typing import Final

import msgspec

from barnabas.connect.config import Config
from barnabas.connect.connector import ON_RESTORE, Context, Offsets, Sink
from barnabas.connect.connectors.exact.rows import TableOwners
from barnabas.connect.connectors.opensearch import bulk, upserts
from barnabas.connect.connectors.opensearch.client import Client, Refusal, tls_context
from barnabas.connect.connectors.opensearch.documents import Documents, Malformed, Rule, Write
from barnabas.connect.connectors.opensearch.indices import Indices, Unreadable
from barnabas.connect.connectors.opensearch.late_writes import LateWrites
from barnabas.connect.connectors.opensearch.settings import (
    AIVEN,
    BY_KEY,
    BY_OFFSET,
    CONFLICT,
    CONFLUENT,
    MALFORMED,
    NULLS,
    REFUSED,
    UNUSED,
    URL,
    Options,
    addresses,
    aiven_options,
    confluent_options,
)
from barnabas.connect.connectors.opensearch.sources import indexed_values
from barnabas.connect.connectors.opensearch.versions import Versions, current_version
from barnabas.connect.errors import ConnectError, DataError, MismatchError, RetriableError
from barnabas.connect.records import Batch, Record
from barnabas.host.clock import monotonic_ms
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.lineage import Kinship
from barnabas.wire.partitions import TopicPartition

_DEAD_LETTERS: Final = "errors.deadletterqueue.topic.name"
_LONGEST_WAIT_MS: Final = 10_000


def _size(writes: list[Write]) -> int:
    return sum(len(write.lines) for write in writes)


class _SearchSink(Sink):
    """The task that `ElasticsearchSink` and `OpenSearchSink` share. They differ only in settings."""

    unused = UNUSED
    refused = REFUSED
    _client: Client | None = None

    @staticmethod
    def read_options(config: Config) -> Options:
        """Translate the subclass's settings to `Options`. Raises `ConfigError`."""
        raise NotImplementedError

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check that the settings are consistent, and that the TLS settings can be loaded."""
        del context
        options = cls.read_options(config)
        if addresses(config[URL])[0].url.startswith("https:"):
            tls_context(config, options)

    def start(self) -> None:
        """Create the client, and check the server's version."""
        config = self.config
        self._options = options = self.read_options(config)
        self._client = Client(config, options, self.context)
        self._documents = Documents(config, options, self.context.renamed)
        self._owners = TableOwners(
            config, self.context, self._documents.names, "index", "topic.index.map"
        )
        self._warn_once = cache(self.context.log.warning)
        self._indices = Indices(self._client, options, self.context, self._expect_late)
        self._versions, self._late = Versions(), LateWrites()
        self._buffer: list[Write] = []
        self._bytes = self._oldest_ms = self._skipped = 0
        self._taken: Batch | None = None
        """The last batch added to the buffer, so that a retried `put` doesn't add it again."""
        self._invalid: list[tuple[Record, DataError]] = []
        self._reused: dict[TopicPartition, tuple[int, str]] = {}
        """For each partition that reuses old offsets, the old committed offset and the reason."""
        self._new: Counter[TopicPartition | None] = Counter()
        """For each partition, how many consecutive records were not found in their data stream."""
        self._ignores_keys = options.ids != BY_KEY and bool(
            options.ignores_all_keys or config["topic.key.ignore"]
        )
        if self._ignores_keys and config[NULLS] == "delete":
            self.context.log.warning("Tombstones delete nothing where keys are not the ids.")
        self._indices.check_server()

    def stop(self) -> None:
        """Close the client's connections."""
        if self._client is not None:
            self._client.close()

    def open(self, partitions: Sequence[TopicPartition]) -> None:
        """Find the partitions that were created again or restored, if ids are made of offsets."""
        context = self.context
        if self._ignores_keys and self.config.raw.get("transforms"):
            self._documents.topics = self.config["topics"] or context.subscribed()
        for name in partitions if self._ignores_keys else ():
            commit = context.last_commit(name)
            if commit is not None and context.locate is not None:
                verdict = context.locate(name[0], commit)
                if verdict.kinship is not Kinship.OURS:
                    self._reused[name] = commit.offset, verdict.reason

    def close(self, partitions: Sequence[TopicPartition]) -> None:
        """Drop the buffered writes and all other state of revoked partitions."""
        kept = [each for each in self._buffer if each.record.origin not in partitions]
        self._replace(len(self._buffer), kept)
        self._versions.forget(partitions)
        self._late.forget(partitions)
        for name in partitions:
            self._reused.pop(name, None)
            del self._new[name]

    def put(self, batch: Batch) -> None:
        """Buffer a batch, and send the requests that are full.

        If the batch has invalid records, the valid ones are written first, because an invalid
        record may stop the task.
        """
        if batch is not self._taken:
            self._take(batch)
            self._taken = batch
        while self._buffer and (self._invalid or self._is_full()):
            self._write_some()
        while self._invalid:
            record, error = self._invalid.pop(0)
            dropped = "warn" if self.config["drop.invalid.message"] else "report"
            self._bad(
                record, error, self.config[MALFORMED] if isinstance(error, Malformed) else dropped
            )

    def tick(self) -> None:
        """Send the buffer once its oldest write has waited for `linger.ms`."""
        self._repeat_undone_deletes()
        if self._buffer and monotonic_ms() - self._oldest_ms >= self.config["linger.ms"]:
            try:
                self.flush()
            except RetriableError:
                # The worker retries the flush of a commit, but it does not retry a tick.
                self.context.request_commit()
        for blocked in () if self._buffer else self._versions.overdue(self.context.next_offset):
            self._conflict(blocked.write, blocked.version)

    def flush(self) -> None:
        """Send everything in the buffer."""
        while self._buffer:
            self._write_some()

    def pre_commit(self, offsets: Offsets) -> Offsets:
        """Hold back the offsets at records whose version conflict is still undecided."""
        for blocked in self._versions.overdue(offsets.get):
            self._conflict(blocked.write, blocked.version)
        return self._versions.safe(offsets)

    def _expect_late(self, writes: Sequence[Write]) -> None:
        if self.config[NULLS] == "delete" and (keyed := [w for w in writes if w.ids == BY_KEY]):
            self._late.expect(keyed, monotonic_ms())
            for index in {each.index for each in keyed}:
                self._warn_once(
                    "A request to %s may be applied late. If it is later than index.gc_deletes, it "
                    "can bring back deleted documents. Set that above the longest delay.",
                    index,
                )

    def _repeat_undone_deletes(self) -> None:
        deletes = self._late.to_check(monotonic_ms())
        with suppress(Unreadable, RetriableError):
            found = self._indices.read([each.place for each in deletes]) if deletes else []
            for delete, stored in zip(deletes, found, strict=True):
                if self._late.has_undone(delete, bytes(stored.source)):
                    self._replace(0, [delete])  # before the buffered writes, which are newer
                    self.context.request_commit()

    def _take(self, batch: Batch) -> None:
        rule = self._documents.rule(batch)
        writes, invalid = [], []
        for record in batch:
            try:
                if write := self._documents.write(rule, record):
                    writes.append(write)
            except DataError as error:
                invalid.append((record, error))
        if writes:
            self._owners.check(batch.topic, keyed=rule.ids == BY_KEY)
            self._check_offsets(rule, writes)
        if not self._buffer:
            self._oldest_ms = monotonic_ms()
        self._buffer += writes
        self._bytes += _size(writes)
        self._invalid = invalid

    def _check_offsets(self, rule: Rule, writes: list[Write]) -> None:
        """Fail if new records would overwrite documents that have the same offsets in their ids.

        That happens when a topic was created again or restored.
        """
        first = writes[0].record
        if rule.ids != BY_OFFSET or first.origin not in self._reused:
            return
        end, reason = self._reused[first.origin]
        ids = [each.id for each in writes if each.id and (each.record.offset or 0) < end]
        if not ids:
            del self._reused[first.origin]
            return
        if not self._indices.existing(rule.index, ids):
            # No id collides. A commit's metadata records the topic's current id and the time, so
            # after a commit the next start need not check again.
            self.context.request_commit()
            return
        found = (
            f"{rule.index} has documents whose ids the new records of {first.origin[0]}-"
            f"{first.origin[1]} would get too, because {reason}"
        )
        if self._options.stream:
            raise ConnectError(f"{found}. Delete the data stream, or write to another one.")
        if self.config[ON_RESTORE.name] != "resume":
            raise ConnectError(
                f"{found}. Delete the index, write to another one, or set {ON_RESTORE.name}=resume "
                "to replace those documents."
            )
        self.context.log.warning("%s. They are replaced.", found)
        del self._reused[first.origin]

    def _is_full(self) -> bool:
        by_size = 0 <= self.config["bulk.size.bytes"] <= self._bytes
        return bool(by_size or len(self._buffer) >= self.config["batch.size"])

    def _replace(self, count: int, writes: list[Write]) -> None:
        """Replace the first `count` writes of the buffer with `writes`."""
        self._bytes += _size(writes) - _size(self._buffer[:count])
        self._buffer[:count] = writes

    def _request_size(self) -> int:
        """Return how many writes from the start of the buffer fit into one request."""
        size, most_bytes = 0, self.config["bulk.size.bytes"]
        for count, write in enumerate(self._buffer[: self.config["batch.size"]]):
            size += len(write.lines)
            if count and 0 <= most_bytes < size:
                return count
        return min(len(self._buffer), int(self.config["batch.size"]))

    def _write_some(self) -> None:
        """Send one request's worth of the buffer, with retries, and in smaller parts if necessary.

        If it raises `RetriableError`, the unsent writes are still in the buffer.
        """
        attempt, after = 0, len(self._buffer) - self._request_size()
        most = len(self._buffer)
        while (left := len(self._buffer) - after) > 0:
            try:
                if not self._send(min(left, most)):
                    most = max(1, min(left, most) // 2)
                else:
                    most *= 2
            except RetriableError:
                self._new.clear()
                first_ms = self.config["retry.backoff.ms"]
                wait_ms = backoff_ms(
                    attempt, first_ms, max(first_ms, _LONGEST_WAIT_MS), random.randrange
                )
                if attempt >= self.config["max.retries"] or self.context.wait(wait_ms / 1000):
                    raise
                attempt += 1

    def _send(self, count: int) -> bool:
        """Send the first `count` writes, and remove from the buffer those that need no retry.

        Returns False if the server refused the request as a whole, and fewer writes must be sent.
        """
        self._indices.prepare(self._buffer[:count])
        writes = self._not_in_streams(self._buffer[:count])
        if not self._options.stream:
            self._check_routed_ids((write, write.index) for write in writes)
        send = self._upsert if self._options.upsert else self._indices.send
        failed = send(writes) if writes else []
        if failed is None:
            return False
        for each in failed:
            each.write.unexplained += bulk.is_unexplained(each.refusal)
        refused = {each.at for each in failed}
        self._late.follow(write for at, write in enumerate(writes) if at not in refused)
        again = bulk.to_repeat(writes, failed, upsert=self._options.upsert)
        final = self._not_repeated([each for each in failed if each.at not in again])
        self._replace(count, [writes[at] for at in sorted(again)])
        end_of = cache(self.context.end_offset)
        for each in final:
            self._refused(each, end_of)
        for blocked in self._versions.conflicts(writes):
            self._conflict(blocked.write, blocked.version)
        if again:
            first = next(each for each in failed if each.at in again)
            raise RetriableError(
                f"{first.write.index} can't take {len(again)} documents now: {first.refusal}"
            )
        return True

    def _upsert(self, writes: list[Write]) -> list[bulk.Refused] | None:
        """Apply upserts, through the server's own updates if an index can't be read."""
        assert self._client is not None
        if field := self._indices.erased_field(writes):
            reason = (
                f"the upsert would erase {field}, which the mapping keeps out of _source. Send it in "
                "every record, if only as null, or write to an index that keeps it."
            )
            first, refusal = writes[0], Refusal(400, "mapping", reason)
            return None if len(writes) > 1 else [bulk.Refused(0, first, refusal, first.index)]
        try:
            return upserts.send(self._indices, writes)
        except Unreadable as error:
            if len({write.index for write in writes}) > 1:
                return None
            self._warn_once(
                "Upserts to %s round decimals to doubles, and one that times out after two minutes "
                "can undo a newer one. The sink can't merge the documents itself: %s",
                *(writes[0].index, str(error)),
            )
        self._client.wait_longest()
        return self._indices.send(writes)

    def _check_routed_ids(self, writes: Iterable[tuple[Write, str]]) -> None:
        """Fail if an id that is named after a routed topic belongs to a different document.

        Another connector may route its topic to the same name. Offsets overlap in long runs, so
        only the first write of each partition is compared. Each comes with the index to look in.
        """
        if not self._documents.topics or self.config[ON_RESTORE.name] == "resume":
            return
        firsts: dict[object, tuple[Write, str]] = {}
        for write, index in writes:
            origin = write.record.origin
            if write.ids == BY_OFFSET and origin and not write.place[1].startswith(f"{origin[0]}+"):
                firsts.setdefault((index, origin), (write, index))
        routed = [write for write, _ in firsts.values()]
        places = [(index, write.place[1]) for write, index in firsts.values()]
        advice = "If another topic is routed there, use topic.index.map instead of the router."
        for write, equal in zip(routed, self._equal(routed, places, if_missing=True), strict=True):
            if equal is None or self._indices.has_pipeline(write.index):
                self._warn_once("Colliding ids can't be detected in %s. %s", write.index, advice)
            elif not equal:
                effect = "skip such records" if self._options.stream else "replace such documents"
                raise ConnectError(
                    f"{write.index} has another document with the id {write.id}. {advice} To "
                    f"{effect}, set {ON_RESTORE.name}=resume."
                )

    def _equal(
        self, writes: list[Write], places: list[tuple[str, str]], *, if_missing: bool = False
    ) -> list[bool | None]:
        """Compare each write with the document in its place. None means that none can be read."""
        rebuilds = cache(self._indices.rebuilds_source)

        def same(index: str, *sources: bytes | msgspec.Raw) -> bool:
            old, new = map(msgspec.json.decode, sources)
            return old == new or (indexed_values(old) == indexed_values(new) and rebuilds(index))

        with suppress(Unreadable):
            rows = zip(writes, self._indices.read(places) if places else (), places, strict=True)
            return [same(p[0], s.source, w.source) if s.found else if_missing for w, s, p in rows]
        return [None] * len(writes)

    def _not_in_streams(self, writes: list[Write]) -> list[Write]:
        """Leave out the writes whose ids a data stream already has.

        A data stream detects a repeated id only in its newest index, and it may have rolled over
        since the first attempt. The ids of a partition are therefore searched for until
        `batch.size` consecutive records were new.
        """
        doubtful: dict[str, list[str]] = {}
        for write in writes if self._options.stream else ():
            if (
                write.ids == BY_OFFSET
                and self._new[write.record.origin] < self.config["batch.size"]
            ):
                doubtful.setdefault(write.index, []).append(write.id or "")
        if not doubtful:
            return writes
        found = {index: self._indices.existing(index, ids) for index, ids in doubtful.items()}
        self._check_routed_ids(
            (w, found[w.index][w.place[1]]) for w in writes if w.id in found.get(w.index, ())
        )
        rest = []
        for write in writes:
            if write.id in found.get(write.index, ()):
                self._new[write.record.origin] = 0
            else:
                self._new[write.record.origin] += 1
                rest.append(write)
        return rest

    def _not_repeated(self, failed: list[bulk.Refused]) -> list[bulk.Refused]:
        """Leave out the failures that only mean that a data stream already has the record.

        Such a failure says that the id exists. If the id was made from the offset, that proves a
        repeat. If it was made from the key, the stored document must also equal the record's.
        """
        taken = [f for f in failed if (f.write.action, f.refusal.status) == ("create", 409)]
        repeated = {each.at for each in taken if each.write.ids == BY_OFFSET}
        self._check_routed_ids((each.write, each.index) for each in taken)
        keyed = [each for each in taken if each.at not in repeated]
        equal = self._equal([f.write for f in keyed], [(f.index, f.write.id or "") for f in keyed])
        repeated |= {each.at for each, same in zip(keyed, equal, strict=True) if same}
        return [each for each in failed if each.at not in repeated]

    def _refused(
        self, refused: bulk.Refused, end_of: Callable[[TopicPartition], int | None]
    ) -> None:
        write, refusal = refused.write, refused.refusal
        if refused.is_bad_record:
            error = Malformed(f"{write.index} refuses the document: {refusal}")
            self._bad(write.record, error, self.config[MALFORMED])
        elif refusal.status != 409:
            raise ConnectError(f"can't write to {write.index}: {refusal}")
        elif write.action == "create":
            text = (
                f"the data stream {write.index} has another document with this key as its id, and "
                "can't replace it. For ids made of offsets set key.ignore=true."
            )
            self._bad(write.record, MismatchError(text), self.config[CONFLICT])
        elif self._options.version_header is None:
            # With a version header, the higher version is meant to win, so a conflict is no error.
            version = current_version(refusal.reason)
            end = end_of(write.record.origin) if write.record.origin else None
            if version is None or (end is not None and version >= end):
                self._conflict(write, version)
            else:
                self._versions.wait(write, version, end)

    def _conflict(self, write: Write, version: int | None) -> None:
        method = "write.method" if "write.method" in self.config else "index.write.method"
        text = (
            f"{write.index} has this document with the version {version}, which is not the offset "
            "of a later record with this key. The topic was created again, restored or given more "
            "partitions, or the index has another writer. Write to a new index, or set "
            f"{method}=upsert, which uses no versions. To keep the stored documents set {CONFLICT}=warn."
        )
        self._bad(write.record, MismatchError(text), self.config[CONFLICT])

    def _bad(self, record: Record, error: DataError, behavior: str) -> None:
        """Handle a bad record as `behavior` says: `fail`, `report`, `warn` or `ignore`.

        `fail` lets the task continue only if the record goes to a dead-letter topic. `warn` and
        `ignore` never stop the task.
        """
        tolerant, has_letters = self.config["errors.tolerance"] == "all", self.config[_DEAD_LETTERS]
        topic, partition = record.origin or (record.topic, record.partition)
        place = f"{topic}-{partition} at offset {record.offset}"
        if behavior == "fail" and tolerant and not has_letters:
            raise ConnectError(f"{place}: {error}\nSet {_DEAD_LETTERS} to keep such records.")
        if behavior in ("fail", "report") or (tolerant and has_letters):
            self.context.report(record, error)
            return
        self._skipped += 1
        if behavior == "warn" or self._skipped == 1:
            self.context.log.warning("Skipped %s: %s", place, error)


class ElasticsearchSink(_SearchSink):
    """Writes documents to Elasticsearch 7 or later, or to OpenSearch, with Confluent's settings.

    The index has the topic's name in lower case. A document's id is the record's key, and its
    version is the record's offset. A tombstone is a bad record unless `behavior.on.null.values` says
    otherwise. The limits of `OpenSearchSink` apply too.
    """

    settings = CONFLUENT
    read_options = staticmethod(confluent_options)


class OpenSearchSink(_SearchSink):
    """Writes documents to OpenSearch, or to Elasticsearch 7 or later, with Aiven's settings.

    The index has the topic's name in lower case. A document's id is the record's key, and its
    version is the record's offset. A tombstone is a bad record unless `behavior.on.null.values` says
    otherwise. The sink creates a template for a data stream only if none matches its name.

    With an ingest pipeline, or without `_source` or the right to read it, the sink warns and
    upserts with the server's updates, which can arrive late and round decimals.

    A request that is delayed beyond `index.gc_deletes` (60 s) can bring back a deleted document. A
    task warns of a request that may be late, unless it is killed first. For the next hour it deletes
    such documents again, if it keeps their partition and can read them as it wrote them.

    If an alias rolls over between a write and its repeat, the document is in both indices. The same
    holds for a data stream that uses keys as ids. Updates and tombstones reach only an alias's
    write index, so don't roll over an alias whose documents change.

    Repeated records are not conflicts. To recognise one, the task reads on to the document's later
    record, and does not commit past the record until then. It checks up to 100,000 records at a
    time, and treats any more as repeats, with a warning.
    """

    settings = AIVEN
    read_options = staticmethod(aiven_options)

"""Creates missing indices, data streams and mappings. Existing ones are never changed.

A bulk request makes the server create a missing index, with a guessed mapping. An index can be
deleted at any time, so it is looked up before every request. For an alias, the request itself
forbids the creation. For other targets the server has no such option, so they are looked up again
afterwards, and the task fails if the server has created one wrongly in between.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import msgspec

from barnabas.connect.connector import SinkContext
from barnabas.connect.connectors.opensearch import bulk, sources
from barnabas.connect.connectors.opensearch.client import Client, Refusal, Response
from barnabas.connect.connectors.opensearch.documents import Write, is_index_name, mapping_of
from barnabas.connect.connectors.opensearch.settings import TIMESTAMP, URL, Options
from barnabas.connect.converters.mapping import remember
from barnabas.connect.errors import ConnectError, RetriableError, Unavailable
from barnabas.connect.schema import Schema

_TEMPLATE_PRIORITY: Final = 200
_MAX_HITS: Final = 5000
"""The most ids in one search: half of the 10,000 results that a server allows by default."""
_FACTS: Final = (
    "*.settings.index.uuid,*.settings.index.*_pipeline,*.data_stream,*.aliases,"
    "*.mappings._source.*cludes"
)


class Unreadable(ConnectError):
    """Documents can't be read back as they were written. The message says why."""


class Stored(
    msgspec.Struct, rename={name: f"_{name}" for name in ("source", "seq_no", "primary_term")}
):
    """The result of reading a document. `source` is its exact JSON, or empty."""

    found: bool = False
    source: msgspec.Raw = msgspec.Raw()
    seq_no: int = 0
    primary_term: int = 0
    error: Any = None


class _Target(NamedTuple):
    """What a name stood for at one moment. Without permission to look, all fields are empty."""

    uuids: frozenset[str] = frozenset()
    kind: str = ""
    """Either "index", "alias" or "stream"."""
    has_pipeline: bool = False
    write_index: dict[str, str] | None = None
    """For an alias, the fields that direct a read to where its writes go."""
    filters_source: bool = False


def _write_index(alias: str, indices: dict[str, Any]) -> dict[str, str] | None:
    for index, facts in indices.items():
        if (link := facts.get("aliases", {}).get(alias, {})).get("is_write_index"):
            routing = {"routing": link["index_routing"]} if "index_routing" in link else {}
            return {"_index": index, **routing}
    return None


def _field_types(mapping: dict[str, Any]) -> object:
    fields = {name: _field_types(each) for name, each in mapping.get("properties", {}).items()}
    return fields or mapping.get("type", "object")


def _checked(response: Response, what: str) -> Any:
    refusal = response.refusal
    if refusal is not None and refusal.type != "resource_already_exists_exception":
        raise ConnectError(f"can't {what}: {refusal}")
    return response.body


class Indices:
    """Prepares a task's indices, writes to them, and looks up documents in them.

    Every method may raise `RetriableError`, and is then safe to call again.
    """

    def __init__(
        self,
        client: Client,
        options: Options,
        context: SinkContext,
        on_late: Callable[[Sequence[Write]], None],
    ) -> None:
        """`on_late` is called with writes that the server may apply after newer ones."""
        self._client, self._options, self._log = client, options, context.log
        self._context, self._on_late = context, on_late
        self._can_require_alias = self._is_opensearch = False
        self._seen: dict[str, _Target] = {}
        """The last look-up of each name, to notice that its index has been deleted."""
        self._mapped: dict[frozenset[str], bool] = {}
        """The UUIDs of indices that have a mapping. An index can't lose its mapping."""
        self._older: dict[frozenset[str], bool] = {}
        """The UUIDs of indices made by a server that always returns vectors, even after upgrades."""
        self._targets: dict[str, _Target] = {}
        """The targets of the current request."""
        self._schemas: dict[str, Schema | None] = {}
        self._unconfirmed: set[str] = set()
        """The targets that the last request could have created wrongly."""

    def check_server(self) -> None:
        """Raise `ConnectError` unless the server is OpenSearch, or Elasticsearch 7 or later.

        The check is skipped if the user has no permission to read the version.
        """
        response = self._client.request("GET", "/")
        if response.status in (403, 404):
            return
        body = _checked(response, f"use {URL}")
        version = body.get("version") if isinstance(body, dict) else None
        if not isinstance(version, dict):
            raise ConnectError(f"{URL} names neither OpenSearch nor Elasticsearch. Check its port.")
        number = [int(each) for each in re.findall("[0-9]+", str(version.get("number")))]
        self._is_opensearch = "distribution" in version
        if not self._is_opensearch and number and number[0] < 7:
            raise ConnectError(f"Elasticsearch {number[0]} is too old: the sink needs 7 or later")
        self._can_require_alias = self._is_opensearch or number >= [7, 10]

    def _look_up(self, name: str) -> _Target | None:
        """Return what `name` stands for now, or None if it does not exist."""
        if not is_index_name(name):
            raise ConnectError(f"{name!r} can't be the name of an index")
        response = self._client.request("GET", f"/{quote(name)}?filter_path={_FACTS}")
        if response.refusal or not isinstance(found := response.body, dict):
            return None if response.status == 404 else _Target()
        settings = [each["settings"]["index"] for each in found.values() if "settings" in each]
        is_stream = any("data_stream" in each for each in found.values())
        return _Target(
            frozenset(each["uuid"] for each in settings),
            "index" if name in found else "stream" if is_stream else "alias" if settings else "",
            any(k.endswith("_pipeline") and v != "_none" for s in settings for k, v in s.items()),
            _write_index(name, found),
            any("_source" in each.get("mappings", ()) for each in found.values()),
        )

    def prepare(self, writes: Sequence[Write]) -> None:
        """Make sure that the writes' indices exist, and have a mapping if there is a schema."""
        self._confirm()  # of a request whose response was lost
        self._targets = {}
        schemas: dict[str, Schema | None] = {}
        for write in writes:
            schemas[write.index] = schemas.get(write.index) or write.mapped_schema
        for name, schema in schemas.items():
            target, before = self._look_up(name), self._seen.get(name)
            if target is None:
                self._create(name)
            if before and (
                not target
                or (target.kind == before.kind == "index" and target.uuids != before.uuids)
            ):
                del self._seen[name]
                self._log.warning("%s was deleted. The new one lacks the earlier records.", name)
            target = target or self._look_up(name) or _Target()
            if schema is not None and not (target.uuids and target.uuids in self._mapped):
                self._map(name, mapping_of(schema)["properties"])
                remember(self._mapped, target.uuids, True)
            remember(self._seen, name, target)
            self._targets[name] = target
        self._schemas = schemas

    def send(self, writes: Sequence[Write]) -> list[bulk.Refused] | None:
        """Send prepared writes. Returns as `bulk.send` does."""
        # This follows an upsert's read. If a new owner writes later, the upsert's condition fails.
        self._context.check_assignment()
        self._unconfirmed = {
            name
            for name, target in self._targets.items()
            if target.uuids
            and (self._schemas[name] or self._options.existing or target.kind != "index")
        }
        aliases = self._can_require_alias and all(t.kind == "alias" for t in self._targets.values())
        unanswered = self._client.unanswered
        try:
            failed = bulk.send(self._client, writes, "&require_alias=true" if aliases else "")
        finally:
            if self._client.unanswered > unanswered:
                self._on_late(writes)
        try:
            self._context.check_assignment()  # the process may have been frozen since the last check
        except Unavailable:
            self._on_late(writes)
            raise
        self._confirm()
        return failed

    def _confirm(self) -> None:
        """Fail if the last request may have created an index that the sink would not have."""
        for name in self._unconfirmed:
            before, now, schema = self._targets[name], self._look_up(name), self._schemas[name]
            if now is None or now.kind in ("", "alias") or now.uuids & before.uuids:
                continue
            is_wrong = bool(self._options.existing) or now.kind != before.kind
            if schema is not None:
                found = map(_field_types, self._mappings(name))
                is_wrong |= _field_types(mapping_of(schema)) not in found
            if is_wrong:
                raise ConnectError(
                    f"{name} was deleted and created again during a write, so the server may have "
                    "guessed its mapping. Delete it, unless you created it, and restart the task."
                )
        self._unconfirmed = set()

    def _create(self, name: str) -> None:
        request, options = self._client.request, self._options
        if options.existing:
            raise ConnectError(f"{name} does not exist. Create it, or change {options.existing}.")
        if not options.stream:
            _checked(request("PUT", f"/{quote(name)}"), f"create the index {name}")
            return
        response = request("PUT", f"/_data_stream/{quote(name)}")
        if response.refusal and "matching index template" in response.refusal.reason:
            self._create_template(name)
            response = request("PUT", f"/_data_stream/{quote(name)}")
        _checked(response, f"create the data stream {name}")

    def _create_template(self, stream: str) -> None:
        """Create an index template for a data stream.

        Call this only if no template matches the stream, because this one would override the
        user's.
        """
        field = self._options.time_field
        body = {
            "index_patterns": [stream],
            "priority": _TEMPLATE_PRIORITY,
            "data_stream": {} if field == TIMESTAMP else {"timestamp_field": {"name": field}},
        }
        name = self._options.template or f"{stream}-connector-data-stream-template"
        path = f"/_index_template/{quote(name, safe='')}?create=true"
        response = self._client.request("PUT", path, body)
        if response.refusal and "[timestamp_field]" in response.refusal.reason:
            # Elasticsearch takes a stream's time only from @timestamp.
            mappings = {"properties": {field: {"type": "date", "copy_to": TIMESTAMP}}}
            body |= {"data_stream": {}, "template": {"mappings": mappings}}
            response = self._client.request("PUT", path, body)
        if not (response.refusal and "already exists" in response.refusal.reason):
            _checked(response, f"create the index template {name}")

    def _mappings(self, name: str, new: object = None) -> list[dict[str, Any]]:
        """Return the mappings of the indices behind `name`, or add the mapping `new` to them."""
        response = self._client.request("PUT" if new else "GET", f"/{quote(name)}/_mapping", new)
        if response.status == 404:
            raise RetriableError(f"{name} has just been deleted")
        found = _checked(response, f"give {name} a mapping (schema.ignore skips that)") or {}
        return [] if new else [index.get("mappings", {}) for index in found.values()]

    def _map(self, name: str, properties: dict[str, Any]) -> None:
        built_in = {TIMESTAMP, self._options.time_field} if self._options.stream else set()
        for mappings in self._mappings(name):
            if mappings.get("properties", {}).keys() - built_in or "dynamic_templates" in mappings:
                return
        wanted = {field: kind for field, kind in properties.items() if field not in built_in}
        self._mappings(name, {"properties": wanted})

    def existing(self, name: str, ids: Sequence[str], having: str = "") -> dict[str, str]:
        """Return those of `ids` that a search finds behind `name`, each with its index.

        `having` names a field that they must have. The result is empty if the user has no
        permission to search.
        """
        found: dict[str, str] = {}
        # Without a refresh, the search would miss the newest documents.
        self._client.request("POST", f"/{quote(name)}/_refresh")
        path = (
            f"/{quote(name)}/_search?filter_path=hits.hits._id,hits.hits._index"
            "&allow_partial_search_results=false"
        )
        for at in range(0, len(ids), _MAX_HITS):
            query: object = {"ids": {"values": ids[at : at + _MAX_HITS]}}
            if having:
                query = {"bool": {"filter": [query, {"exists": {"field": having}}]}}
            body = {"query": query, "_source": False, "size": _MAX_HITS}
            hits = (self._client.request("POST", path, body).body or {}).get("hits", {})
            found.update((hit["_id"], hit["_index"]) for hit in hits.get("hits", ()))
        return found

    def erased_field(self, writes: Sequence[Write]) -> str | None:
        """Return a field outside `_source` that a document has, and that its upsert lacks."""
        for name, target in self._targets.items():
            if not target.filters_source or target.has_pipeline:  # which may compute the field
                continue
            updates = [each for each in writes if (each.index, each.action) == (name, "update")]
            values = [(each.place[1], msgspec.json.decode(each.source)) for each in updates]
            for path in sorted(set().union(*map(sources.excluded_fields, self._mappings(name)))):
                ids = [key for key, value in values if not sources.replaces(value, path)]
                if ids and self.existing(name, ids, having=path):
                    return path
        return None

    def rebuilds_source(self, name: str) -> bool:
        """Whether an index is known to return its documents in another form than they came in."""
        response = self._client.request("GET", f"/{quote(name)}")
        return not response.refusal and any(map(sources.is_rebuilt, response.body.values()))

    def has_pipeline(self, name: str) -> bool:
        """Whether an ingest pipeline rewrites the documents of a prepared target."""
        return self._targets.get(name, _Target()).has_pipeline

    def _read_with_vectors(self, body: object, names: Iterable[str]) -> Response:
        """Ask for vectors, which Elasticsearch 9 leaves out, unless the server refuses that.

        The version doesn't tell: it may be unreadable, and Elastic's serverless one is fixed.
        """
        uuids = frozenset().union(*(self._seen.get(name, _Target()).uuids for name in names))
        if not (self._is_opensearch or uuids in self._older):
            response = self._client.request("POST", "/_mget?_source_exclude_vectors=false", body)
            if response.status != 400:
                return response
        response = self._client.request("POST", "/_mget", body)
        if uuids and not response.refusal:
            remember(self._older, uuids, True)
        return response

    def read(self, places: Sequence[tuple[str, str]]) -> list[Stored]:
        """Fetch the document for each pair of index and id. Raises `Unreadable`."""
        if any(map(self.has_pipeline, dict(places))):
            raise Unreadable("it has an ingest pipeline")
        docs = [
            {"_index": index, "_id": name} | (self._seen.get(index, _Target()).write_index or {})
            for index, name in places
        ]
        response = self._read_with_vectors({"docs": docs}, dict(places))
        try:
            found = msgspec.json.decode(response.data, type=dict[str, list[Stored]])["docs"]
        except ValueError, KeyError:
            raise Unreadable(str(response.refusal or "the response has no documents")) from None
        for each in found:
            if each.error:
                _, kind, reason = Refusal.of(0, each.error)
                lasts = re.match("security|illegal_argument|routing_missing", kind)
                raise (Unreadable if lasts else RetriableError)(f"{kind}: {reason}")
            if each.found and not each.source:
                raise Unreadable("it keeps no _source")
        return found

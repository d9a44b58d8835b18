"""Creates missing indices, data streams and mappings. Existing ones are never changed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote

from barnabas.connect.connectors.opensearch.client import Client, Response
from barnabas.connect.connectors.opensearch.documents import Rule, is_index_name, mapping_of
from barnabas.connect.connectors.opensearch.settings import TIMESTAMP, URL, Options
from barnabas.connect.converters.mapping import remember
from barnabas.connect.errors import ConnectError

_TEMPLATE_PRIORITY: Final = 200
_MAX_HITS: Final = 5000
"""The most ids in one search: half of the 10,000 results that a server allows by default."""


def _checked(response: Response, what: str) -> Any:
    refusal = response.refusal
    if refusal is not None and refusal.type != "resource_already_exists_exception":
        raise ConnectError(f"can't {what}: {refusal}")
    return response.body


class Indices:
    """Prepares a task's indices, and looks up documents in them.

    Every method may raise `RetriableError`, and is then safe to call again.
    """

    def __init__(self, client: Client, options: Options) -> None:
        self._client, self._options = client, options
        self._mapped: dict[str, bool] = {}
        """The indices that exist, and whether each is known to have a mapping."""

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
        major = str(version.get("number")).partition(".")[0]
        if "distribution" not in version and major.isdecimal() and int(major) < 7:
            raise ConnectError(f"Elasticsearch {major} is too old: the sink needs 7 or later")

    def prepare(self, rule: Rule) -> None:
        """Make sure that the rule's index exists, and has a mapping if the records have a schema."""
        name = rule.index
        if name not in self._mapped:
            if not is_index_name(name):
                raise ConnectError(f"{name!r} can't be the name of an index")
            # A user with only write permission gets 403 here. The first write then shows whether
            # the index exists.
            if self._client.request("HEAD", f"/{quote(name)}").status == 404:
                self._create(name)
            remember(self._mapped, name, False)
        if rule.mapped_schema is not None and not self._mapped[name]:
            self._map(name, mapping_of(rule.mapped_schema)["properties"])
            self._mapped[name] = True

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
        if not (response.refusal and "already exists" in response.refusal.reason):
            _checked(response, f"create the index template {name}")

    def _map(self, name: str, properties: dict[str, Any]) -> None:
        path, what = f"/{quote(name)}/_mapping", f"give {name} a mapping (schema.ignore skips that)"
        built_in = {TIMESTAMP, self._options.time_field} if self._options.stream else set()
        for index in (_checked(self._client.request("GET", path), what) or {}).values():
            mappings = index.get("mappings", {})
            if mappings.get("properties", {}).keys() - built_in or "dynamic_templates" in mappings:
                return
        wanted = {field: kind for field, kind in properties.items() if field not in built_in}
        _checked(self._client.request("PUT", path, {"properties": wanted}), what)

    def existing(self, name: str, ids: Sequence[str]) -> set[str]:
        """Return those of `ids` that a search finds in any index behind `name`.

        The result is empty if the user has no permission to search.
        """
        found: set[str] = set()
        # Without a refresh, the search would miss the newest documents.
        self._client.request("POST", f"/{quote(name)}/_refresh")
        path = (
            f"/{quote(name)}/_search?filter_path=hits.hits._id&allow_partial_search_results=false"
        )
        for at in range(0, len(ids), _MAX_HITS):
            query = {"ids": {"values": ids[at : at + _MAX_HITS]}}
            body = {"query": query, "_source": False, "size": _MAX_HITS}
            hits = (self._client.request("POST", path, body).body or {}).get("hits", {})
            found.update(hit["_id"] for hit in hits.get("hits", ()))
        return found

    def sources(self, places: Sequence[tuple[str, str]]) -> list[Any]:
        """Fetch the document for each pair of index and id.

        An entry is None if the document does not exist, or the user may not read it.
        """
        docs = [{"_index": index, "_id": name} for index, name in places]
        response = self._client.request("POST", "/_mget", {"docs": docs})
        if response.refusal is not None:
            return [None] * len(places)
        return [each.get("_source") for each in response.body["docs"]]

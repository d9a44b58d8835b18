"""The routes of Confluent's REST API, independent of any web server.

`Api.handle` takes a `Request` and returns the response as a JSON value. A read first catches up
with the store, so that it sees changes made through other instances. The exception is a look-up of
a known id or GUID, because the schema of an id never changes.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeVar
from urllib.parse import parse_qs, unquote

import msgspec

from barnabas import __version__
from barnabas.registry import compatibility, decisions, formats, ids
from barnabas.registry.decisions import LATEST, MAX_INT, SchemaRequest
from barnabas.registry.errors import Code, InvalidSchema, RegistryError
from barnabas.registry.formats.json_text import check_depth
from barnabas.registry.records import JsonObject, Version
from barnabas.registry.state import RegistryState
from barnabas.registry.store import Store
from barnabas.registry.subjects import (
    ANY_CONTEXT,
    DEFAULT_CONTEXT,
    context_of,
    has_prefix,
    join,
    qualify,
    split,
)

T = TypeVar("T")
_INTEGER: Final = re.compile(r"-?[0-9]{1,10}")
_PARSED_IN_A_THREAD_CHARS: Final = 8192


@dataclass(slots=True)
class Request:
    """One HTTP request to the API. `path` and `query` are still percent-encoded."""

    method: str
    path: str
    query: str = ""
    body: bytes = b""
    may_write: bool = True
    all_fields: bool = False
    """Whether the client accepts response fields that older registries did not send."""
    context: str = field(default=DEFAULT_CONTEXT, init=False)
    parameters: Mapping[str, list[str]] = field(default_factory=dict, init=False)

    def text(self, name: str, default: str = "") -> str:
        """Return the value of a query parameter, or `default` if the request has none."""
        return self.parameters.get(name, [default])[0]

    def flag(self, name: str) -> bool:
        """Whether a query parameter is `true`."""
        return self.text(name).lower() == "true"

    def page(self, items: Sequence[T]) -> Sequence[T]:
        """Return the part of `items` that the query parameters `offset` and `limit` select."""
        offset, limit = (
            max(_integer(self.text("offset", "0")), 0),
            _integer(self.text("limit", "-1")),
        )
        return items[offset:] if limit < 0 else items[offset : offset + limit]

    def json(self, kind: type[T]) -> T:
        """Decode the JSON body as `kind`, ignoring unknown fields. Raises `RegistryError`."""
        try:
            found = msgspec.json.decode(self.body or b"null")
            check_depth(found)
            return msgspec.convert(found, kind, strict=False)
        except msgspec.ValidationError as error:
            raise RegistryError(Code.UNPROCESSABLE, f"The body is not valid: {error}") from None
        except (ValueError, RecursionError, InvalidSchema) as error:
            reason = error if isinstance(error, ValueError) else "it is nested too deeply"
            raise RegistryError(Code.BAD_REQUEST, f"The body can't be read: {reason}") from None


class PlainText(NamedTuple):
    """A response body that is sent unchanged, without being encoded as JSON."""

    text: str


class _ModeRequest(msgspec.Struct):
    mode: str | None = None


class Api:
    """Handles REST requests by reading a store's state and committing decisions to the store."""

    def __init__(self, store: Store) -> None:
        self._store, self._state = store, store.state
        self._routes: dict[str, dict[str, Callable[..., Awaitable[object]]]] = {
            "": {"GET": self._root, "POST": self._root},
            "schemas/ids/*": {"GET": self._schema},
            "schemas/ids/*/schema": {"GET": self._schema_text},
            "schemas/ids/*/subjects": {"GET": self._subjects_of_id},
            "schemas/ids/*/versions": {"GET": self._versions_of_id},
            "schemas/guids/*": {"GET": self._by_guid},
            "schemas/guids/*/ids": {"GET": self._ids_of_guid},
            "schemas/types": {"GET": self._types},
            "schemas": {"GET": self._schemas},
            "subjects": {"GET": self._subjects},
            "subjects/*": {"POST": self._look_up, "DELETE": self._delete_subject},
            "subjects/*/metadata": {"GET": self._by_metadata},
            "subjects/*/versions": {"GET": self._versions, "POST": self._register},
            "subjects/*/versions/*": {"GET": self._version, "DELETE": self._delete_version},
            "subjects/*/versions/*/schema": {"GET": self._version_text},
            "subjects/*/versions/*/referencedby": {"GET": self._referenced_by},
            "compatibility/subjects/*/versions": {"POST": self._check},
            "compatibility/subjects/*/versions/*": {"POST": self._check},
            "contexts": {"GET": self._contexts},
            "contexts/*": {"DELETE": self._delete_context},
            "v1/metadata/configs": {"GET": self._own_configs},
            "v1/metadata/id": {"GET": self._cluster},
            "v1/metadata/max-ids": {"GET": self._max_ids},
            "v1/metadata/version": {"GET": self._release},
        }
        for end in ("", "/*"):
            config = {"GET": self._config, "PUT": self._set_config, "DELETE": self._delete_config}
            mode = {"GET": self._mode, "PUT": self._set_mode, "DELETE": self._delete_mode}
            self._routes |= {f"config{end}": dict(config), f"mode{end}": dict(mode)}
        self._patterns = [
            (re.compile(pattern.replace("*", "([^/]+)")), methods)
            for pattern, methods in self._routes.items()
        ]

    async def handle(self, request: Request) -> object:
        """Route a request to its handler, and return the response. Raises `RegistryError`.

        The response is a JSON value, a `PlainText`, or None for "204 No Content".
        """
        path = request.path.strip("/")
        if path.startswith("contexts/") and path.count("/") > 1:
            _, name, path = path.split("/", 2)
            request.context = _context_name(_unquoted(name))
        if request.query:
            request.parameters = parse_qs(request.query, keep_blank_values=True)
        for pattern, methods in self._patterns:
            if match := pattern.fullmatch(path):
                handler = methods.get("GET" if request.method == "HEAD" else request.method)
                if handler is None:
                    raise RegistryError(Code.METHOD_NOT_ALLOWED, "HTTP 405 Method Not Allowed")
                if request.method in ("PUT", "DELETE"):
                    _check_may_write(request)
                if request.method in ("GET", "HEAD") and path and not _is_by_id(path):
                    await self._store.catch_up()
                return await handler(request, *map(_unquoted, match.groups()))
        raise RegistryError(Code.NOT_FOUND, "HTTP 404 Not Found")

    def _subject(self, request: Request, name: str) -> str:
        """Return the stored name of a subject. If the subject is an alias, return its target."""
        return self._state.unaliased(qualify(name, request.context))

    def _text(self, request: Request, version: Version) -> str:
        wanted = request.text("format").lower()
        if (version.schema_type, wanted) in (("PROTOBUF", "serialized"), ("AVRO", "resolved")):
            return formats.parse(self._state.source(version)).self_contained()
        return version.schema

    def _content(self, request: Request, version: Version) -> JsonObject:
        has_type = version.schema_type != "AVRO" or request.method != "POST" or request.all_fields
        found = {
            "guid": version.guid if request.all_fields else None,
            "schemaType": version.schema_type if has_type else None,
            "references": version.references,
            "metadata": version.metadata,
            "ruleSet": version.rule_set,
        }
        present = {name: value for name, value in found.items() if value}
        return {**present, "schema": self._text(request, version)}

    def _described(self, request: Request, version: Version) -> JsonObject:
        head: JsonObject = {
            "subject": version.subject,
            "version": version.version,
            "id": version.id,
        }
        if request.method == "GET":
            head["guid"] = version.guid
        if version.deleted or request.flag("deleted"):
            head["deleted"] = version.deleted
        return head | self._content(request, version)

    async def _root(self, _request: Request) -> object:
        return {}

    async def _types(self, _request: Request) -> object:
        return formats.TYPES

    async def _cluster(self, _request: Request) -> object:
        clusters = {"kafka-cluster": self._store.cluster_id}
        clusters["schema-registry-cluster"] = "schema-registry"
        return {"id": self._store.cluster_id, "scope": {"path": [], "clusters": clusters}}

    async def _release(self, _request: Request) -> object:
        return {"version": __version__, "commitId": "barnabas"}

    async def _max_ids(self, _request: Request) -> object:
        """Return the highest id of each context. Confluent's API does not have this route.

        Confluent's parameter `fetchMaxId` is no substitute. It needs the id of an existing schema,
        so it can't report on a context whose schemas have all been deleted permanently.
        """
        return {name: self._state.max_id(name) for name in {DEFAULT_CONTEXT, *self._state.contexts}}

    async def _own_configs(self, _request: Request) -> object:
        """Return all configs without inherited settings. Confluent's API does not have this route.

        Confluent's route `/config/SUBJECT` fills in an inherited compatibility level, and none of
        Confluent's routes lists the subjects that have a config.
        """
        return self._state.configs

    async def _with_id(self, request: Request, text: str) -> Version:
        """Return a version that has the id given in `text`. Raises `RegistryError` if none has.

        The schema of an id never changes, so a known id needs no request to the cluster.
        """
        schema_id = _integer(text)
        context, name = split(self._subject(request, request.text("subject")))
        found = self._state.by_id(schema_id, context)
        if found is None or self._store.went_back:
            await self._store.catch_up()
            context, name = split(self._subject(request, request.text("subject")))
            found = self._state.by_id(schema_id, context)
        if found is None and name and context == DEFAULT_CONTEXT:
            for other in sorted(self._state.context_names):
                holders = self._state.holders(schema_id, other)
                found = found or next((v for v in holders if v.subject == join(other, name)), None)
        if found is None:
            raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema {schema_id} not found")
        return found

    async def _meant(self, request: Request, text: str) -> Version:
        """Like `_with_id`, but if several schemas share the id, the `subject` parameter decides."""
        found = await self._with_id(request, text)
        subject = qualify(
            self._subject(request, request.text("subject")), context_of(found.subject)
        )
        return ids.resolve(self._state, found, subject)

    async def _schema(self, request: Request, schema_id: str) -> object:
        found = await self._meant(request, schema_id)
        content = self._content(request, found)
        if request.flag("fetchMaxId"):
            await self._store.catch_up()
            content["maxId"] = self._state.max_id(context_of(found.subject))
        return content

    async def _schema_text(self, request: Request, schema_id: str) -> object:
        return PlainText(self._text(request, await self._meant(request, schema_id)))

    async def _holders(self, request: Request, schema_id: str) -> list[tuple[str, int]]:
        found = await self._with_id(request, schema_id)
        holders = self._state.holders(found.id, context_of(found.subject))
        deleted = request.flag("deleted")
        return sorted((v.subject, v.version) for v in holders if deleted or not v.deleted)

    async def _subjects_of_id(self, request: Request, schema_id: str) -> object:
        return request.page(sorted({name for name, _ in await self._holders(request, schema_id)}))

    async def _versions_of_id(self, request: Request, schema_id: str) -> object:
        places = await self._holders(request, schema_id)
        return [{"subject": name, "version": number} for name, number in request.page(places)]

    async def _with_guid(self, guid: str) -> list[Version]:
        if not self._state.by_guid(guid.lower()) or self._store.went_back:
            await self._store.catch_up()
        if found := self._state.by_guid(guid.lower()):
            return found
        raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema {guid} not found")

    async def _by_guid(self, request: Request, guid: str) -> object:
        found = (await self._with_guid(guid))[0]
        return {"guid": found.guid} | self._content(request, found)

    async def _ids_of_guid(self, _request: Request, guid: str) -> object:
        found = {(context_of(each.subject), each.id) for each in await self._with_guid(guid)}
        return [{"context": context, "id": schema_id} for context, schema_id in sorted(found)]

    def _matching(self, request: Request, default: str, names: Iterable[str]) -> list[str]:
        prefix = request.text("subjectPrefix", default)
        if request.context != DEFAULT_CONTEXT:
            prefix = qualify(prefix.removeprefix(ANY_CONTEXT), request.context)
        return sorted(each for each in names if has_prefix(each, prefix))

    def _listed(self, request: Request, subject: str) -> list[Version]:
        if request.flag("deletedOnly"):
            return [each for each in self._state.versions(subject, deleted=True) if each.deleted]
        return self._state.versions(subject, deleted=request.flag("deleted"))

    async def _schemas(self, request: Request) -> object:
        start = -1 if request.flag("latestOnly") else 0
        subjects = set(self._matching(request, "", self._state.subjects))
        aliases: dict[str, list[str]] = {}
        if request.flag("aliases"):
            for name in self._matching(request, "", self._state.configs):
                if (target := self._state.unaliased(name)) != name:
                    aliases.setdefault(target, []).append(name)
        found = [v for s in sorted({*subjects, *aliases}) for v in self._listed(request, s)[start:]]
        if rule_type := request.text("ruleType"):
            found = [each for each in found if _has_rule(each, rule_type)]
        return [
            self._described(request, each)
            | ({"aliases": aliases[each.subject]} if each.subject in aliases else {})
            for each in request.page(found)
        ]

    async def _subjects(self, request: Request) -> object:
        names = self._matching(request, ANY_CONTEXT, self._state.subjects)
        if request.flag("deletedOnly"):
            return request.page([each for each in names if not self._state.versions(each)])
        return request.page([each for each in names if self._listed(request, each)])

    async def _versions(self, request: Request, name: str) -> object:
        subject = self._subject(request, name)
        deleted = request.flag("deleted") or request.flag("deletedOnly")
        decisions.live_versions(self._state, subject, deleted=deleted)
        sign = -1 if request.flag("deletedAsNegative") else 1
        found = self._listed(request, subject)
        return request.page([each.version * (sign if each.deleted else 1) for each in found])

    def _find(self, request: Request, name: str, number: str) -> Version:
        subject, deleted = self._subject(request, name), request.flag("deleted")
        return decisions.find_version(self._state, subject, _number(number), deleted=deleted)

    async def _version(self, request: Request, name: str, number: str) -> object:
        return self._described(request, self._find(request, name, number))

    async def _version_text(self, request: Request, name: str, number: str) -> object:
        return PlainText(self._text(request, self._find(request, name, number)))

    async def _referenced_by(self, request: Request, name: str, number: str) -> object:
        subject, wanted = self._subject(request, name), _number(number)
        found = decisions.find_version(self._state, subject, wanted, deleted=wanted != LATEST)
        return request.page(sorted({v.id for v in self._state.referrers(found) if not v.deleted}))

    async def _by_metadata(self, request: Request, name: str) -> object:
        keys, values = (request.parameters.get(each, []) for each in ("key", "value"))
        subject, deleted = self._subject(request, name), request.flag("deleted")
        for each in reversed(decisions.live_versions(self._state, subject, deleted=deleted)):
            found = compatibility.properties(each)
            if all(found.get(key) == value for key, value in zip(keys, values, strict=False)):
                return self._described(request, each)
        raise RegistryError(Code.SCHEMA_NOT_FOUND, "Schema not found")

    async def _schema_request(self, request: Request, name: str) -> SchemaRequest:
        """Decode a request body that carries a schema.

        A long schema is parsed here, in a thread, and the result is cached. Parsing it on the event
        loop would hold up other requests.
        """
        body = request.json(SchemaRequest)
        if len(body.schema or "") > _PARSED_IN_A_THREAD_CHARS:
            await self._store.catch_up()
            given = decisions.draft(self._state, self._subject(request, name), body)
            with suppress(InvalidSchema):
                await asyncio.to_thread(formats.prepare, self._state.source(given))
        return body

    async def _look_up(self, request: Request, name: str) -> object:
        body = await self._schema_request(request, name)
        await self._store.catch_up()
        found = decisions.look_up(
            self._state,
            self._subject(request, name),
            body,
            normalize=request.flag("normalize"),
            deleted=request.flag("deleted"),
        )
        return self._described(request, found)

    async def _register(self, request: Request, name: str) -> object:
        body = await self._schema_request(request, name)

        def decide(state: RegistryState) -> decisions.Decision[Version]:
            subject = self._subject(request, name)
            decision = decisions.register(state, subject, body, normalize=request.flag("normalize"))
            # A read-only login may register a schema that the subject already has. Serializers do
            # that to find its id.
            if decision.records:
                _check_may_write(request)
            return decision

        found = await self._store.commit(decide)
        if request.all_fields or found.metadata or found.rule_set:
            return {"id": found.id, "version": found.version} | self._content(request, found)
        return {"id": found.id}

    async def _check(self, request: Request, name: str, number: str | None = None) -> object:
        wanted = None if number is None else _number(number)
        body = await self._schema_request(request, name)
        await self._store.catch_up()
        subject = self._subject(request, name)
        try:
            messages = decisions.check_compatibility(self._state, subject, body, wanted)
        except InvalidSchema as error:
            if not request.flag("verbose"):
                raise
            messages = [str(error)]
        if request.flag("verbose"):
            return {"is_compatible": not messages, "messages": messages}
        return {"is_compatible": not messages}

    async def _delete_subject(self, request: Request, name: str) -> object:
        permanent = request.flag("permanent")
        return await self._store.commit(
            lambda state: decisions.delete_subject(
                state, self._subject(request, name), permanent=permanent
            )
        )

    async def _delete_version(self, request: Request, name: str, number: str) -> object:
        wanted, permanent = _number(number), request.flag("permanent")
        return await self._store.commit(
            lambda state: decisions.delete_version(
                state, self._subject(request, name), wanted, permanent=permanent
            )
        )

    async def _config(self, request: Request, name: str = "") -> object:
        subject = qualify(name, request.context)
        if not name or request.flag("defaultToGlobal"):
            return self._state.config(subject)
        if subject not in self._state.configs:
            text = f"Subject '{subject}' does not have subject-level compatibility configured"
            raise RegistryError(Code.CONFIG_NOT_FOUND, text)
        level = self._state.config(subject)["compatibilityLevel"]
        return {"compatibilityLevel": level, **self._state.configs[subject]}

    async def _set_config(self, request: Request, name: str = "") -> object:
        subject, body = qualify(name, request.context), request.json(decisions.ConfigRequest)
        return await self._store.commit(lambda state: decisions.set_config(state, subject, body))

    async def _delete_config(self, request: Request, name: str = "") -> object:
        subject = qualify(name, request.context)
        return await self._store.commit(lambda state: decisions.delete_config(state, subject))

    async def _mode(self, request: Request, name: str = "") -> object:
        subject = qualify(name, request.context)
        if not name or request.flag("defaultToGlobal"):
            return {"mode": self._state.mode(subject)}
        if subject not in self._state.modes:
            text = f"Subject '{subject}' does not have subject-level mode configured"
            raise RegistryError(Code.MODE_NOT_FOUND, text)
        return {"mode": self._state.modes[subject]}

    async def _set_mode(self, request: Request, name: str = "") -> object:
        subject, force = qualify(name, request.context), request.flag("force")
        mode = request.json(_ModeRequest).mode or ""
        return {
            "mode": await self._store.commit(
                lambda state: decisions.set_mode(state, subject, mode, force=force)
            )
        }

    async def _delete_mode(self, request: Request, name: str = "") -> object:
        subject, recursive = qualify(name, request.context), request.flag("recursive")
        return {
            "mode": await self._store.commit(
                lambda state: decisions.delete_mode(state, subject, recursive=recursive)
            )
        }

    async def _contexts(self, request: Request) -> object:
        prefix = request.text("contextPrefix")
        return request.page(sorted(c for c in self._state.context_names if c.startswith(prefix)))

    async def _delete_context(self, _request: Request, name: str) -> None:
        context = _context_name(name)
        await self._store.commit(lambda state: decisions.delete_context(state, context))


def _is_by_id(path: str) -> bool:
    """Whether the route only returns the schema of an id or a GUID, which never changes."""
    return path.startswith(("schemas/ids/", "schemas/guids/")) and not path.endswith(
        ("/subjects", "/versions", "/ids")
    )


def _has_rule(version: Version, rule_type: str) -> bool:
    groups = [each for each in (version.rule_set or {}).values() if isinstance(each, list)]
    return any(isinstance(r, dict) and r.get("type") == rule_type for g in groups for r in g)


def _check_may_write(request: Request) -> None:
    if not request.may_write:
        text = "This login may only read. Changes need the right Write on the registry's topic."
        raise RegistryError(Code.FORBIDDEN, text)


def _unquoted(text: str) -> str:
    try:
        return unquote(text, errors="strict")
    except UnicodeDecodeError:
        raise RegistryError(Code.BAD_REQUEST, "The path is not percent-encoded UTF-8") from None


def _context_name(text: str) -> str:
    name = text.strip(":")
    if ":" in name:
        raise RegistryError(Code.BAD_REQUEST, "The name of a context can't contain a colon")
    return name if name.startswith(".") else f".{name}"


def _integer(text: str) -> int:
    if not _INTEGER.fullmatch(text):
        raise RegistryError(Code.NOT_FOUND, "HTTP 404 Not Found")
    return int(text)


def _number(text: str) -> int:
    if text.strip().lower() in ("latest", "-1"):
        return LATEST
    if _INTEGER.fullmatch(text) and 1 <= int(text) <= MAX_INT:
        return int(text)
    raise RegistryError(
        Code.INVALID_VERSION,
        f"The specified version '{text}' is not a valid version id. "
        'Allowed values are between [1, 2^31-1] and the string "latest"',
    )

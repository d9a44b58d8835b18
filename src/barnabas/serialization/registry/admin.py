"""`RegistryAdmin`, which the command line and the console use to manage a registry.

The module also has the types that it returns, and `difference`, which compares two schemas.
"""

import difflib
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import (
    AVRO,
    PROTOBUF,
    Registered,
    RegistryError,
    SchemaNotFound,
)

Config = dict[str, Any]
_PAGE: Final = 500
_CONTEXT_LINES: Final = 3


class Link(msgspec.Struct, frozen=True):
    """A reference to a version of another schema, in the REST API's format."""

    name: str
    subject: str
    version: int


class Content(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A schema's text with its type, references, metadata and rule set."""

    schema_type: str = AVRO
    schema: str
    references: tuple[Link, ...] = ()
    metadata: Config | None = None
    rule_set: Config | None = None

    def body(self) -> Config:
        """Return this content as the JSON body of a request."""
        fields = {name: getattr(self, name) for name in Content.__struct_fields__}
        given = msgspec.to_builtins(Content(**fields))
        # Empty values are omitted, except for {}, which removes inherited metadata or rules.
        return {k: v for k, v in given.items() if v or v == {}}

    def text(self) -> str:
        """Return the schema's text for display. JSON is indented, and numbers keep every digit."""
        return self.schema.strip() if self.schema_type == PROTOBUF else _indented(self.schema)

    def lines(self) -> list[str]:
        """Return the lines for a diff: the schema's text, then its references, metadata and rules."""
        lines = self.text().split("\n")
        lines += [f"reference {r.name} = {r.subject}:{r.version}" for r in self.references]
        for title, value in (("metadata", self.metadata), ("rules", self.rule_set)):
            if value:
                lines += f"{title} {_indented(msgspec.json.encode(value).decode())}".split("\n")
        return lines


class Stored(Content, frozen=True, kw_only=True, rename="camel"):
    """One version of a subject."""

    subject: str
    version: int
    id: int
    deleted: bool = False


def _indented(text: str) -> str:
    try:
        return msgspec.json.format(text, indent=2)
    except ValueError, RecursionError:
        return text


def difference(old: Content, new: Content, context: int = _CONTEXT_LINES) -> list[str]:
    """Return the lines of a unified diff without its file header. Empty if nothing differs."""
    before, after = old.lines(), new.lines()
    if old.schema_type != new.schema_type:
        before, after = [f"type {old.schema_type}", *before], [f"type {new.schema_type}", *after]
    return list(difflib.unified_diff(before, after, lineterm="", n=context))[2:]


def context_prefix(subject: str) -> str:
    """Return a subject's context prefix, such as `:.name:`, or "" in the default context."""
    prefix = f":{subject[1:].partition(':')[0]}:" if subject.startswith(":.") else ""
    return "" if prefix == ":.:" else prefix


def referenced_subject(name: str, referrer: str) -> str:
    """Return the full name of the subject `name` that a schema in `referrer` refers to.

    The subject is in the context of `referrer`, unless `name` has a context prefix.
    """
    return name.removeprefix(":.:") if name.startswith(":.") else context_prefix(referrer) + name


def split_version(text: str) -> tuple[str, int | None]:
    """Split `SUBJECT`, `SUBJECT:latest` or `SUBJECT:3` into the subject and the version.

    The version is None for the latest.
    """
    subject, _, version = text.rpartition(":")
    if subject and version == "latest":
        return subject, None
    if subject and version.isascii() and version.isdecimal():
        return subject, int(version)
    return text, None


def _path(*parts: object, **query: object) -> str:
    given = {k: "true" if v is True else v for k, v in query.items() if v}
    path = "".join(f"/{quote(str(each), safe='')}" for each in parts if each != "")
    return f"{path}?{urlencode(given, quote_via=quote)}" if given else path


def _present(payload: Any) -> Any:
    """Drop the null fields of a response. Some registries send null where others omit a field."""
    if isinstance(payload, list):
        return [_present(each) for each in payload]
    return (
        {k: v for k, v in payload.items() if v is not None}
        if isinstance(payload, dict)
        else payload
    )


class _Version(msgspec.Struct):
    subject: str
    version: int


class _Id(msgspec.Struct):
    id: int
    context: str = "."


class _Verdict(msgspec.Struct):
    is_compatible: bool
    messages: list[str] = []


class RegistryAdmin(RegistryClient):
    """A `RegistryClient` with methods to list, change and delete subjects and their settings.

    The added methods block, cache nothing, and raise `RegistryError`. For configs and modes, the
    subject "" stands for the entire registry.
    """

    def _call(self, method: str, target: str, kind: Any, body: object = None) -> Any:
        return self._rest.ask(method, target, lambda t: msgspec.convert(_present(t), kind), body)

    def version(self, subject: str, version: int, form: str = "") -> Registered:
        """Like `RegistryClient.version`, but the subjects of references include their context."""
        found = super().version(subject, version, form)
        references = tuple(
            each._replace(subject=referenced_subject(each.subject, subject))
            for each in found.schema.references
        )
        return found._replace(schema=replace(found.schema, references=references))

    def names(self, *, deleted: bool = False) -> list[str]:
        """Return the subjects of all contexts. `deleted` includes the soft-deleted ones."""
        return sorted(self._call("GET", _path("subjects", deleted=deleted), list[str]))

    def versions_of(self, schema_id: int | str) -> dict[str, int]:
        """Return the last version, even if soft-deleted, that has this id or GUID in each subject."""
        is_guid = isinstance(schema_id, str)
        found: dict[str, int] = {}
        for number in self._ids_of(str(schema_id)) if is_guid else [schema_id]:
            target = _path("schemas", "ids", number, "versions", deleted=True)
            for each in self._call("GET", target, list[_Version]):
                found[each.subject] = max(each.version, found.get(each.subject, 0))
        return found

    def _ids_of(self, guid: str) -> list[int]:
        listed = self._call("GET", _path("schemas", "guids", guid, "ids"), list[_Id])
        return [each.id for each in listed if each.context == "."]

    def stored(self, subject: str, version: int | None = None, *, deleted: bool = False) -> Stored:
        """Return one version of a subject, or the latest if `version` is None."""
        number = "latest" if version is None else version
        target = _path("subjects", subject, "versions", number, deleted=deleted)
        found: Stored = self._call("GET", target, Stored)
        return found

    def latest_versions(self) -> list[Stored]:
        """The latest version of each subject."""
        names = self.names()
        found: dict[str, Stored] = {}
        for offset in range(0, len(names), _PAGE):
            target = _path(
                "schemas", subjectPrefix=":*:", latestOnly=True, offset=offset, limit=_PAGE
            )
            found |= {each.subject: each for each in self._call("GET", target, list[Stored])}
            if len(found) >= len(names):
                break
        # A subject can be missing from the pages if the registry changed between the requests.
        for name in set(names) - found.keys():
            with suppress(SchemaNotFound):
                found[name] = self.stored(name)
        return [found[name] for name in names if name in found]

    def with_id(self, schema_id: int, context: str = "") -> Content | None:
        """Return the schema that has this id in a context, or None."""
        with suppress(SchemaNotFound):
            target = _path("schemas", "ids", schema_id, subject=context)
            found: Content = self._call("GET", target, Content)
            return found
        return None

    def max_id(self, known: Stored) -> int:
        """Return the highest id that has been given out in the context of the version `known`.

        If the registry does not report it, that version's own id is returned.
        """
        target = _path("schemas", "ids", known.id, subject=known.subject, fetchMaxId=True)
        return int(self._call("GET", target, Config).get("maxId", known.id))

    def max_ids(self) -> dict[str, int]:
        """Return the highest id of each context, including emptied ones, by `context_prefix`.

        Only Barnabas's registry has this route. For any other the result is empty.
        """
        found = self._own_route("max-ids", dict[str, int])
        return {context_prefix(f":{name}:"): highest for name, highest in found.items()}

    def own_configs(self) -> dict[str, Config]:
        """Return the config of each subject and context that has one, without inherited settings.

        Only Barnabas's registry has this route. For any other the result is empty.
        """
        return self._own_route("configs", dict[str, Config])

    def _own_route(self, name: str, kind: Any) -> dict[str, Any]:
        try:
            return dict(self._call("GET", f"/v1/metadata/{name}", kind))
        except RegistryError as error:
            if not 400 <= (error.status or 0) < 500:
                raise
            return {}

    def find(self, subject: str, content: Content, *, normalize: bool = False) -> Stored | None:
        """Return the subject's version that has this schema, or None."""
        with suppress(SchemaNotFound):
            target = _path("subjects", subject, normalize=normalize)
            found: Stored = self._call("POST", target, Stored, content.body())
            return found
        return None

    def problems(self, subject: str, content: Content) -> list[str]:
        """Return the reasons why a schema is incompatible with the subject, or an empty list."""
        target = _path("compatibility", "subjects", subject, "versions", verbose=True)
        verdict: _Verdict = self._call("POST", target, _Verdict, content.body())
        if verdict.messages and verdict.messages[0].startswith("Invalid schema"):
            raise RegistryError(verdict.messages[0], status=422, code=42201)
        return [] if verdict.is_compatible else verdict.messages or ["It is not compatible."]

    def add(self, subject: str, content: Content, *, normalize: bool = False) -> int:
        """Register a schema, and return its id.

        A `Stored` is registered with its id and version number, which needs the mode IMPORT.
        """
        body = content.body()
        if isinstance(content, Stored):
            body |= {"id": content.id, "version": content.version}
        target = _path("subjects", subject, "versions", normalize=normalize)
        return self._rest.ask("POST", target, lambda payload: int(payload["id"]), body)

    def delete(self, subject: str, version: int | None = None, *, permanent: bool = False) -> None:
        """Delete one version, or the entire subject if `version` is None.

        A version or subject must be soft-deleted before it can be deleted permanently.
        """
        rest = () if version is None else ("versions", version)
        self._call("DELETE", _path("subjects", subject, *rest, permanent=permanent), Any)

    def config(self, subject: str = "") -> Config | None:
        """Return the config that is set on the subject itself, or None if it has none."""
        with suppress(SchemaNotFound):
            found: Config = self._call("GET", _path("config", subject), Config)
            return found
        return None

    def level(self, subject: str = "") -> str:
        """Return the compatibility level in effect for the subject, even if it is inherited."""
        target = _path("config", subject, defaultToGlobal=bool(subject))
        return self._rest.ask("GET", target, lambda payload: str(payload["compatibilityLevel"]))

    def configure(self, subject: str, config: Config) -> None:
        """Change the given settings. Their names are those that the method `config` returns."""
        body = {"compatibility" if k == "compatibilityLevel" else k: v for k, v in config.items()}
        self._call("PUT", _path("config", subject), Any, body)

    def set_level(self, subject: str, level: str | None) -> None:
        """Set a subject's compatibility level, and keep its other settings.

        None removes the level, so that the subject inherits the default.
        """
        if level is not None:
            self.configure(subject, {"compatibilityLevel": level})
        elif (config := self.config(subject)) is not None:
            self._call("DELETE", _path("config", subject), Any)
            if rest := {k: v for k, v in config.items() if k != "compatibilityLevel"}:
                self.configure(subject, rest)

    def mode(self, subject: str, *, inherited: bool = False) -> str | None:
        """Return the mode set on the subject, or None. With `inherited`, return the one in effect."""
        with suppress(SchemaNotFound):
            target = _path("mode", subject, defaultToGlobal=inherited)
            return self._rest.ask("GET", target, lambda payload: str(payload["mode"]))
        return None

    def set_mode(self, subject: str, mode: str | None) -> None:
        """Set the subject's mode. None removes it, so that the subject inherits its mode."""
        if mode is not None:
            self._call("PUT", _path("mode", subject, force=True), Any, {"mode": mode})
            return
        with suppress(SchemaNotFound):
            self._call("DELETE", _path("mode", subject), Any)

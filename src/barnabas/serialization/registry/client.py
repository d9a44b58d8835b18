"""`RegistryClient`: queries a schema registry and caches its responses."""

import ssl
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeVar
from urllib.parse import quote

import msgspec

from barnabas.host.background import Lock
from barnabas.host.clock import monotonic_ms
from barnabas.host.credentials.environment import CLIENT_CONFIG, completed
from barnabas.security.registry_settings import URL
from barnabas.security.target import file_of, of_connections
from barnabas.serialization.registry.access import access_of, current_login
from barnabas.serialization.registry.requests import (
    Rest,
    authorization,
    parse_urls,
    read_id,
    read_rules,
    read_schema,
    read_version,
    schema_body,
)
from barnabas.serialization.registry.schemas import (
    Reference,
    Registered,
    RegistryError,
    Schema,
    SchemaNotFound,
)

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")
UNKNOWN_MS: Final = 60_000
"""How long a schema id is cached as unknown.

Without this cache, a producer that writes rubbish into a topic could make every reader query the
registry endlessly.
"""
MAX_REFERENCED_SCHEMAS: Final = 1_000
"""The most schemas that one schema may refer to, directly or indirectly."""
MAX_DEPTH: Final = 50


class RegistryClient:
    """A client of a Confluent-compatible schema registry. Methods block; any thread may call them.

    Schemas, ids and versions never change, so they are cached. The client can be pickled with its
    cache, unless it has an `ssl_context`. The constructor sends no request.

    A request raises `RegistryError` if it is refused, `SchemaNotFound` for an unknown subject,
    version or id, and `RegistryUnavailable` if no address responds.

    In any method, `form="serialized"` requests a Protobuf schema as a descriptor in base64, and
    `normalize=True` makes the registry normalize the schema first.

    Args:
        url: One or more addresses, as a list or separated by commas. They may contain a login.
            By default the registry in the file that `BARNABAS_CLIENT_CONFIG` names, with its login.
        basic_auth, bearer_token: The login, as "user:password" or as a token.
        ssl_context: The TLS settings for https addresses.
        timeout_ms, max_response_bytes: The time and size limits of one response.
        retries: How many more times all addresses are tried.
        retry_backoff_ms, retry_backoff_max_ms: The first and the longest pause between tries. The
            pause doubles each time.
        max_cached: The capacity of each cache.
        latest_ttl_ms: How long a subject's latest version is cached. None is forever.
        ignore_rules: The names of rules to ignore. Serializers refuse a schema that has any other
            rule, such as one for field encryption.

    Raises:
        ValueError: An address or a number is invalid.

    Example:
        registry = RegistryClient(url)
        schema_id = registry.register("names-value", Schema('"string"', "AVRO"))
        assert registry.latest("names-value").id == schema_id
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        basic_auth: str | None = None,
        bearer_token: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout_ms: int = 10_000,
        retries: int = 3,
        retry_backoff_ms: int = 200,
        retry_backoff_max_ms: int = 2_000,
        max_response_bytes: int = 4 * 1024 * 1024,
        max_cached: int = 1_000,
        latest_ttl_ms: int | None = 300_000,
        ignore_rules: Collection[str] = (),
    ) -> None:
        if min(retries, retry_backoff_ms, retry_backoff_max_ms) < 0:
            raise ValueError("retries and their backoff times must not be negative")
        if min(timeout_ms, max_response_bytes, max_cached) < 1:
            raise ValueError("timeout_ms, max_response_bytes and max_cached must be 1 or more")
        login: Mapping[str, object] = {}
        if url is None:
            if (default := access_of(settings := completed({}))) is None:
                raise ValueError(
                    f"give the registry's URL, or set {CLIENT_CONFIG} to a file with {URL}"
                )
            url, ssl_context = default.url, ssl_context or default.ssl_context
            if basic_auth is None and bearer_token is None:
                basic_auth, bearer_token = default.basic_auth, default.bearer_token
                login = settings
        self._rest = Rest(
            parse_urls(url),
            authorization(basic_auth, bearer_token),
            timeout_ms=timeout_ms,
            retries=retries,
            backoff_ms=retry_backoff_ms,
            backoff_max_ms=retry_backoff_max_ms,
            max_response_bytes=max_response_bytes,
            context=ssl_context,
        )
        self._follow(login)
        self._ignored_rules = {ignore_rules} if isinstance(ignore_rules, str) else set(ignore_rules)
        self._max_cached = max_cached
        self.latest_ttl_ms = latest_ttl_ms
        self._lock = Lock()
        """Held during a request, so that threads that miss the same cache entry send only one."""
        self._schemas: dict[tuple[int | str, str, str], Schema] = {}
        self._unknown: dict[tuple[int | str, str, str], tuple[int, SchemaNotFound]] = {}
        self._ids: dict[tuple[str, Schema, bool], Registered] = {}
        self._found: dict[tuple[str, Schema, bool], Registered] = {}
        self._versions: dict[tuple[str, int, str], Registered] = {}
        self._latest: dict[tuple[str, str], tuple[int, Registered]] = {}

    def _follow(self, settings: Mapping[str, object]) -> None:
        """Take each request's login from the program's file, if `settings` have their URL from it."""
        if file_of(settings.get(URL)):
            self._rest.renew = partial(current_login, of_connections(settings))

    def __getstate__(self) -> dict[str, object]:
        return {name: value for name, value in self.__dict__.items() if name != "_lock"}

    def __setstate__(self, state: dict[str, object]) -> None:
        self.__dict__.update(state)
        self._lock = Lock()

    # -- cache look-ups, which never block --

    def known_schema(self, schema_id: int, form: str = "") -> Schema | None:
        """Return the cached schema of `schema_id` in `form`, or None. Never blocks."""
        return self._schemas.get((schema_id, form, ""))

    def known_unknown(
        self, schema_id: int | str, form: str = "", *, subject: str = ""
    ) -> SchemaNotFound | None:
        """Return the cached `SchemaNotFound` for `schema_id`, `form` and `subject`, or None.

        The error is cached for a minute after a request has failed with it. Never blocks.
        """
        at, error = self._unknown.get((schema_id, form, subject), (0, None))
        return error if error is not None and monotonic_ms() - at < UNKNOWN_MS else None

    # -- requests --

    def schema(self, schema_id: int | str, form: str = "", *, subject: str = "") -> Schema:
        """Return the schema that has `schema_id`, which is an id or a GUID, in the given `form`.

        Each of the registry's contexts (namespaces of subjects) counts its ids separately. An id is
        looked up in the context that `subject` belongs to.
        """
        key = (schema_id, form, subject)
        known = self._schemas.get(key)
        if known is not None:
            return known
        target = f"/schemas/ids/{schema_id}" + _query(format=form, subject=subject)
        if isinstance(schema_id, str) and not schema_id.isdecimal():
            target = f"/schemas/guids/{_quoted(schema_id)}" + _query(format=form)
        with self._lock:
            error = self.known_unknown(schema_id, form, subject=subject)
            if error is not None:
                raise error.with_traceback(None)
            try:
                return self._remembered(
                    self._schemas, key, lambda: self._rest.ask("GET", target, self._read_schema)
                )
            except SchemaNotFound as unknown:
                self._keep(self._unknown, key, (monotonic_ms(), unknown))
                raise

    def register(
        self, subject: str, schema: Schema, *, normalize: bool = False, version: int | None = None
    ) -> int:
        """Return the id of `schema`, and add it to `subject` if needed.

        With `normalize`, the registry normalizes the schema first. With `version`, it raises
        `RegistryError` unless the schema has or gets that number, as after another's registration.
        """
        if version is not None:
            target = f"/subjects/{_quoted(subject)}/versions" + _normalize(normalize)
            body = {**schema_body(schema), "version": version}
            return self._rest.ask("POST", target, read_id, body)
        return self.registered(subject, schema, normalize=normalize).id

    def registered(self, subject: str, schema: Schema, *, normalize: bool = False) -> Registered:
        """Add `schema` to `subject` if needed, and return its id together with its rules.

        With `normalize`, the registry normalizes the schema first.
        """
        target = f"/subjects/{_quoted(subject)}/versions" + _normalize(normalize)

        def read(payload: Any) -> Registered:
            return Registered(read_id(payload), self._with_rules(schema, payload), subject)

        with self._lock:
            return self._remembered(
                self._ids,
                (subject, schema, normalize),
                lambda: self._rest.ask("POST", target, read, schema_body(schema)),
            )

    def lookup(self, subject: str, schema: Schema, *, normalize: bool = False) -> Registered:
        """Return the id and version that `schema` has in `subject`, without registering it.

        With `normalize`, the registry normalizes the schema first.
        """
        target = f"/subjects/{_quoted(subject)}" + _normalize(normalize)
        with self._lock:
            return self._remembered(
                self._found,
                (subject, schema, normalize),
                lambda: self._rest.ask(
                    "POST",
                    target,
                    lambda payload: Registered(
                        read_id(payload),
                        self._with_rules(schema, payload),
                        subject,
                        read_version(payload),
                    ),
                    schema_body(schema),
                ),
            )

    def version(self, subject: str, version: int, form: str = "") -> Registered:
        """Return one `version` of `subject`, in `form`.

        A soft-deleted version is returned too, because other schemas may refer to it.
        """
        with self._lock:
            return self._remembered(
                self._versions,
                (subject, version, form),
                lambda: self._version(subject, str(version), form, deleted="true"),
            )

    def latest(self, subject: str, form: str = "") -> Registered:
        """Return the newest version of `subject`, in `form`."""
        key = (subject, form)
        with self._lock:
            known = self._latest.get(key)
            ttl = self.latest_ttl_ms
            if known is not None and (ttl is None or monotonic_ms() - known[0] < ttl):
                return known[1]
            found = self._version(subject, "latest", form)
            self._keep(self._latest, key, (monotonic_ms(), found))
            return found

    def subjects(self) -> list[str]:
        """Return the names of all subjects."""
        return self._rest.ask("GET", "/subjects", _names)

    def numbers(self, subject: str, *, deleted: bool = False) -> list[int]:
        """Return the version numbers of `subject`, or an empty list if it is unknown.

        `deleted` includes the soft-deleted versions.
        """
        target = f"/subjects/{_quoted(subject)}/versions" + _query(deleted="true" * deleted)
        with suppress(SchemaNotFound):
            return sorted(self._rest.ask("GET", target, lambda t: msgspec.convert(t, list[int])))
        return []

    def referenced(self, schema: Schema, form: str = "") -> dict[str, Registered]:
        """Return all schemas that `schema` refers to, directly or indirectly, in `form`.

        The result is keyed by reference name, and each schema comes after those that it depends on.

        Raises:
            RegistryError: The references are circular, too deep or too many.
        """
        found: dict[str, Registered] = {}
        self._gather(schema.references, form, found, ())
        return found

    def _gather(
        self,
        references: Sequence[Reference],
        form: str,
        found: dict[str, Registered],
        above: tuple[str, ...],
    ) -> None:
        for reference in references:
            if reference.name in found:
                continue
            deep = reference.name in above or len(above) >= MAX_DEPTH
            if deep or len(found) >= MAX_REFERENCED_SCHEMAS:
                raise RegistryError(
                    f"the references of a schema go in a circle, deeper than {MAX_DEPTH}, or to more "
                    f"than {MAX_REFERENCED_SCHEMAS} others: see {reference.name!r}"
                )
            registered = self.version(reference.subject, reference.version, form)
            self._gather(registered.schema.references, form, found, (*above, reference.name))
            found[reference.name] = registered

    def _version(self, subject: str, version: str, form: str, deleted: str = "") -> Registered:
        return self._rest.ask(
            "GET",
            f"/subjects/{_quoted(subject)}/versions/{version}"
            + _query(format=form, deleted=deleted),
            lambda payload: Registered(
                read_id(payload), self._read_schema(payload), subject, read_version(payload)
            ),
        )

    def _read_schema(self, payload: Any) -> Schema:
        return self._with_rules(read_schema(payload), payload)

    def _with_rules(self, schema: Schema, payload: Any) -> Schema:
        rules = [rule for rule in read_rules(payload) if rule.name not in self._ignored_rules]
        return replace(schema, rules=tuple(rules))

    def _remembered(self, cache: dict[K, T], key: K, ask: Callable[[], T]) -> T:
        known = cache.get(key)
        if known is None:
            known = ask()
            self._keep(cache, key, known)
        return known

    def _keep(self, cache: dict[K, T], key: K, value: T) -> None:
        while len(cache) >= self._max_cached:
            cache.pop(next(iter(cache)), None)
        cache[key] = value


def _names(payload: object) -> list[str]:
    if not isinstance(payload, list):
        raise TypeError("no list of subjects")
    return [str(each) for each in payload]


def _quoted(text: str) -> str:
    return quote(text, safe="")


def _query(**given: str) -> str:
    found = [f"{name}={_quoted(value)}" for name, value in given.items() if value]
    return "?" + "&".join(found) if found else ""


def _normalize(wanted: bool) -> str:
    return _query(normalize="true" if wanted else "")

"""The route `POST /webhooks/NAME`: a signed request becomes one record, with its body unchanged.

The signature takes the place of a login, and opens nothing but the webhook's topic. Nothing in the
request chooses a topic, a partition or a user.

A name that the gateway's own file lacks is looked up among the webhooks that `barnabas apply` has
stored in the cluster. Requests cause those to be read again, one read at a time and about once a second.
"""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.gateway.bodies import Body
from barnabas.gateway.clients import Clients
from barnabas.gateway.config import GatewayConfig
from barnabas.gateway.errors import CLIENT_ERRORS, PASSING, Refusal
from barnabas.gateway.kept_headers import kept_headers
from barnabas.gateway.messages import Reply, Request
from barnabas.gateway.producing import NewRecord
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.operations.apply.webhook_topic import TOPIC, stored_webhooks
from barnabas.operations.apply.webhooks import Webhook
from barnabas.security.settings import client_security
from barnabas.security.webhook_signatures import BadSignature, verify
from barnabas.telemetry import get_logger
from barnabas.web.logins import Login

ACCOUNT: Final = ":webhooks"
"""All webhooks share one user's memory, so unsigned requests can't take that of the logins. No user
has this name, because HTTP Basic ends a name at the colon.
"""
_MAX_UNSIGNED_BYTES: Final = 1_000
_FRESH_MS: Final = 1_000
_KNOWN_WAIT_S, _UNKNOWN_WAIT_S = 2, 15
"""How long a request waits for a read. After that a known webhook is used as it last was."""
_log = get_logger("barnabas.gateway")


class Webhooks:
    """Receives the gateway's webhooks. The constructor raises `ValueError` for a bad one."""

    def __init__(
        self, config: GatewayConfig, connect: Callable[[Login | None], Clients], own: Cluster
    ) -> None:
        for each in config.webhooks:
            try:
                kept_headers((), f"{each.keep_headers},{each.key_header or ''},content-encoding")
            except Refusal as error:
                raise ValueError(f"the webhook {each.name}: {error}") from None
        self._hooks = {each.name: each for each in config.webhooks}
        self._logins = {each.name: _login(each, config) for each in config.webhooks}
        self._clients = {login: connect(login) for login in set(self._logins.values())}
        self._warned: set[str] = set()
        self._config, self._connect, self._own = config, connect, own
        self._stored: dict[str, Webhook] = {}
        self._reading: asyncio.Task[str | None] | None = None
        self._read_ms = 0

    async def close(self) -> None:
        """Disconnect."""
        await cancel_all([self._reading] if self._reading else [])
        for each in self._clients.values():
            await each.close()

    async def _find(self, name: str) -> tuple[Webhook, Login | None]:
        """Return a webhook and its login. Raises `Refusal`."""
        if name in self._hooks:
            return self._hooks[name], self._logins[name]
        if not self._reading or (
            self._reading.done() and monotonic_ms() - self._read_ms > _FRESH_MS
        ):
            self._reading = asyncio.create_task(self._read())
        reading, wait_s = self._reading, _KNOWN_WAIT_S if name in self._stored else _UNKNOWN_WAIT_S
        await asyncio.wait([reading], timeout=wait_s)
        if hook := self._stored.get(name):
            try:
                return hook, _login(hook, self._config)
            except ValueError as error:
                raise Refusal(PASSING, str(error)) from None
        if problem := reading.result() if reading.done() else "The cluster did not answer in time.":
            raise Refusal(PASSING, f"The webhooks in {TOPIC} can't be read: {problem}")
        raise Refusal(
            404,
            "There is no such webhook. List it in the file that BARNABAS_GATEWAY_WEBHOOKS or "
            f"--webhooks names. Or deploy it with `barnabas apply`, and let the gateway read {TOPIC}.",
        )

    async def _read(self) -> str | None:
        """Read the stored webhooks. Return the reason if that has failed, but may work later."""
        try:
            self._stored = await stored_webhooks(self._own)
        except CLIENT_ERRORS as error:
            if not is_denial(error):
                return str(error) or type(error).__name__
            self._stored = {}
        finally:
            self._read_ms = monotonic_ms()
        used = {each.password for each in (*self._hooks.values(), *self._stored.values())}
        for login in [each for each in self._clients if each and each.password not in used]:
            await self._clients.pop(login).close()
        return None

    async def receive(self, name: str, request: Request, body: Body) -> Reply:
        """Verify the request, and store it. Raises `Refusal`."""
        hook, login = await self._find(name)
        data, is_slack = await body.read_as_sent(), hook.scheme == "slack"
        # Slack checks the certificate of a command's URL with a request that it does not sign.
        if is_slack and len(data) < _MAX_UNSIGNED_BYTES and b"ssl_check=1" in data.split(b"&"):
            return Reply(200, b"", b"text/plain")
        try:
            check = partial(verify, hook.scheme, hook.signing_keys, request.headers, data)
            await body.converted(partial(check, wall_ms() // 1000))
        except BadSignature as error:
            raise Refusal(401, str(error), 40101) from None
        fields = (
            await body.converted(partial(_fields, data)) if is_slack or hook.key_field else None
        )
        if is_slack and _field(fields, "type") == b"url_verification":
            return Reply(200, _field(fields, "challenge") or b"", b"text/plain")
        headers = kept_headers(request.scope["headers"], f"{hook.keep_headers},content-encoding")
        record = NewRecord(data, self._key(hook, fields, request), None, None, headers)
        del fields  # It takes several times the body's memory.
        body.hold_records(1, len(data))
        if login not in self._clients:
            self._clients[login] = self._connect(login)
        stored = await self._clients[login].producers.store(hook.topic, [record])
        if worst := stored.worst():
            raise worst
        if is_slack:
            # Slack would show the response to the user of a command.
            return Reply(200, b"", b"text/plain")
        _, partition, offset, _ = stored.deliveries[0].result()
        place = {"records": 1, "partition": partition, "offset": offset}
        return Reply(200, msgspec.json.encode(place))

    def _key(self, hook: Webhook, fields: object, request: Request) -> bytes | None:
        """An event that lacks the key, such as a ping, is stored too: some senders never retry."""
        if hook.key_field is not None:
            key, source = _field(fields, hook.key_field), f"field {hook.key_field}"
        elif hook.key_header is not None:
            key = request.headers.get(hook.key_header.lower().encode())
            source = f"header {hook.key_header}"
        else:
            return None
        if key is None and hook.name not in self._warned:
            self._warned.add(hook.name)
            text = "An event of the webhook %s has no text or number in the %s. Such events get no key."
            _log.warning(text, hook.name, source)
        return key


def _login(hook: Webhook, config: GatewayConfig) -> Login | None:
    """The webhook's login to the cluster, or None for the gateway's own."""
    has_users = client_security(config.producer).sasl is not None
    if has_users and hook.user is not None and hook.password is not None:
        return Login(hook.user, hook.password, hook.mechanism)
    if config.cluster_logins:
        raise ValueError(
            f"the webhook {hook.name} needs a login of its own. Give it a `user` and a `password`, "
            f"and let that user write to {hook.topic}. Or deploy it with `barnabas apply`, and start "
            "the gateway without the file."
        )
    if hook.user is not None:
        _log.warning(
            "The user of the webhook %s is left out: the cluster has no logins.", hook.name
        )
    return None


def _fields(data: bytes) -> object:
    """Parse JSON or a form, with numbers as they were written. Any other body has no fields."""
    with suppress(ValueError, RecursionError):
        text = data.decode(errors="replace")
        if not text.lstrip().startswith(("{", "[")):
            form = dict(parse_qsl(text, max_num_fields=1_000))
            # GitHub and Slack put JSON into this field.
            if (text := form.get("payload", "")) == "":
                return form
        return json.loads(text, parse_int=str, parse_float=str)
    return None


def _field(value: Any, path: str) -> bytes | None:
    """The text or number at a path such as `data.items.0.id`."""
    for step in path.split("."):
        if isinstance(value, list) and step.isdecimal() and int(step) < len(value):
            value = value[int(step)]
        else:
            value = value.get(step) if isinstance(value, dict) else None
    return value.encode(errors="replace") if isinstance(value, str) else None

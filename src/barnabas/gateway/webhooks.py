"""The route `POST /webhooks/NAME`: a signed request becomes one record.

The signature takes the place of a login, and opens nothing but the webhook's topic. Nothing in the
request chooses a topic, a partition or a user. The record has the body, but never the signature:
GitHub and Shopify don't sign an event's type and id, so a reader could post it as another event.

GitHub never repeats a delivery. So a sender gets 503 just before it would give up, and the gateway
still goes on storing its event.
"""

import asyncio
import json
from binascii import a2b_qp
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.cluster import Cluster
from barnabas.gateway import limits
from barnabas.gateway.bodies import Body
from barnabas.gateway.clients import Clients
from barnabas.gateway.config import GatewayConfig
from barnabas.gateway.errors import CLIENT_ERRORS, PASSING, Refusal
from barnabas.gateway.kept_headers import kept_headers
from barnabas.gateway.messages import Reply, Request
from barnabas.gateway.producing import NewRecord, Stored
from barnabas.gateway.webhook_sources import Sources
from barnabas.host.clock import monotonic_ms, wall_ms
from barnabas.operations.apply.webhook_topic import chosen_size_limit
from barnabas.operations.apply.webhooks import MAX_MESSAGE_BYTES, PAYLOAD_BYTES, Webhook
from barnabas.security.settings import client_security
from barnabas.security.webhook_signatures import SIGNATURE_HEADER, BadSignature, verify
from barnabas.telemetry import get_logger
from barnabas.web.logins import Login

ACCOUNT: Final = ":webhooks"
"""All webhooks share one user's memory, so unsigned requests can't take that of the logins. No user
has this name, because HTTP Basic ends a name at the colon.
"""
_MAX_UNSIGNED_BYTES: Final = 1_000
_LARGE_BYTES: Final = 512 << 10
"""A larger event is compressed, after which most fit a topic's default limit."""
_MARGIN_MS: Final = 500
"""What a response needs to reach the sender. Storing an event gets at least as long."""
_CONFIG_WAITS_MS: Final = (50, 250, 1_000, 3_000)
"""The pauses between attempts while a topic's new limit reaches its leader."""
_AS_QUOTED_PRINTABLE: Final = bytes.maketrans(b"+%", b" =")
_log = get_logger("barnabas.gateway")


class Webhooks:
    """Receives the gateway's webhooks. The constructor raises `ValueError` for a bad one."""

    def __init__(
        self, config: GatewayConfig, connect: Callable[[Login | None], Clients], own: Cluster
    ) -> None:
        self._has_users = client_security(config.producer).sasl is not None
        self._config, self._connect, self._clock = config, connect, own.ports.clock
        for each in config.webhooks:
            try:
                kept_headers((), f"{each.keep_headers},{each.key_header or ''},content-encoding")
            except Refusal as error:
                raise ValueError(f"the webhook {each.name}: {error}") from None
            if self._login(each) is None and each.user is not None:
                text = "The user of the webhook %s is left out: the cluster has no logins."
                _log.warning(text, each.name)
        self.sources = Sources(config, own, has_users=self._has_users)
        self._clients: dict[Login | None, Clients] = {}
        self._warned: set[str] = set()

    async def close(self) -> None:
        """Disconnect."""
        await self.sources.close()
        for each in self._clients.values():
            await each.close()

    async def receive(
        self, name: str, request: Request, body: Body, refuse: Callable[[Refusal], Awaitable[None]]
    ) -> Reply:
        """Verify the request, and store it. Raises `Refusal`.

        `refuse` sends a response early, if storing takes too long for the sender.
        """
        hasty = (ms for header, ms in limits.HASTY_SENDERS_MS.items() if header in request.headers)
        limit_ms = min(hasty, default=limits.SENDER_MS) - _MARGIN_MS
        deadline_ms = monotonic_ms() + limit_ms
        hook = await self.sources.find(name, limit_ms)
        # In GitHub's form, a byte takes up to three.
        data = await body.read_as_sent(PAYLOAD_BYTES * (3 if hook.scheme == "github" else 1))
        is_slack = hook.scheme == "slack"
        # Slack checks the certificate of a command's URL with a request that it does not sign.
        if is_slack and len(data) < _MAX_UNSIGNED_BYTES and b"ssl_check=1" in data.split(b"&"):
            return Reply(200, b"", b"text/plain")
        try:
            signed = hook.scheme, hook.signing_keys, request.headers
            await body.converted(partial(verify, *signed, data, wall_ms() // 1000))
        except BadSignature as error:
            raise Refusal(401, str(error), 40101) from None
        headers = [
            e for e in request.scope["headers"] if not SIGNATURE_HEADER.search(e[0].decode())
        ]
        if hook.scheme == "github" and data.startswith(b"payload=") and b"&" not in data:
            data = await body.converted(partial(_payload, data))
            headers = [(n, b"application/json" if n == b"content-type" else v) for n, v in headers]
        if len(data) > PAYLOAD_BYTES:
            raise Refusal(413, f"An event may have {PAYLOAD_BYTES >> 20} MiB.")
        fields = (
            await body.converted(partial(_fields, data)) if is_slack or hook.key_field else None
        )
        if is_slack and _field(fields, "type") == b"url_verification":
            return Reply(200, _field(fields, "challenge") or b"", b"text/plain")
        kept = kept_headers(headers, f"{hook.keep_headers},content-encoding")
        record = NewRecord(data, self._key(hook, fields, dict(headers)), None, None, kept)
        del fields  # It takes several times the body's memory.
        body.hold_records(1, len(data))

        async def refuse_in_time() -> None:
            await self._clock.sleep(max(deadline_ms - monotonic_ms(), _MARGIN_MS))
            await refuse(Refusal(PASSING, "The cluster is slow. The event may still be stored."))

        timer = asyncio.create_task(refuse_in_time())
        try:
            stored = await self._store(hook, record)
        finally:
            timer.cancel()
        if worst := stored.worst():
            raise worst
        if is_slack:
            # Slack would show the response to the user of a command.
            return Reply(200, b"", b"text/plain")
        _, partition, offset, _ = stored.deliveries[0].result()
        place = {"records": 1, "partition": partition, "offset": offset}
        return Reply(200, msgspec.json.encode(place))

    async def _store(self, hook: Webhook, record: NewRecord) -> Stored:
        clients = await self._clients_of(hook)
        kind = "large" if len(record.value or b"") > _LARGE_BYTES else "usual"
        stored = await clients.producers.store(hook.topic, [record], kind)
        for wait_ms in _CONFIG_WAITS_MS:
            worst = stored.worst()
            if not (worst and worst.status == 413 and await _lift_limit(clients.admin, hook.topic)):
                break
            await self._clock.sleep(wait_ms)
            stored = await clients.producers.store(hook.topic, [record], kind)
        return stored

    async def _clients_of(self, hook: Webhook) -> Clients:
        """Return the clients of a webhook's login. A new login closes those that none has now."""
        try:
            login = self._login(hook)
        except ValueError as error:
            raise Refusal(PASSING, str(error)) from None
        if (clients := self._clients.get(login)) is None:
            hooks = hook, *self.sources.own.values(), *(self.sources.deployed or {}).values()
            used = {each.password for each in hooks}
            old = [
                self._clients.pop(e) for e in list(self._clients) if e and e.password not in used
            ]
            clients = self._clients[login] = self._connect(login)
            await asyncio.gather(*(each.close() for each in old))
        return clients

    def _login(self, hook: Webhook) -> Login | None:
        """The webhook's login to the cluster, or None for the gateway's own. Raises `ValueError`."""
        if self._has_users and hook.user is not None and hook.password is not None:
            return Login(hook.user, hook.password, hook.mechanism)
        if self._config.cluster_logins:
            raise ValueError(
                f"the webhook {hook.name} needs a login of its own. Give it a `user` and a "
                f"`password`, and let that user write to {hook.topic}. Or deploy it with "
                "`barnabas apply`, and start the gateway without the file."
            )
        return None

    def _key(self, hook: Webhook, fields: object, headers: dict[bytes, bytes]) -> bytes | None:
        """An event that lacks the key, such as a ping, is stored too: some senders never retry."""
        if hook.key_field is not None:
            key, source = _field(fields, hook.key_field), f"field {hook.key_field}"
        elif hook.key_header is not None:
            key = headers.get(hook.key_header.lower().encode())
            source = f"header {hook.key_header}"
        else:
            return None
        if key is None and hook.name not in self._warned:
            self._warned.add(hook.name)
            text = "An event of the webhook %s has no text or number in the %s. Such events get no key."
            _log.warning(text, hook.name, source)
        return key


async def _lift_limit(admin: Admin, topic: str) -> bool:
    """Let a topic take the largest events, unless a limit is set. Return whether it takes them."""
    resource, name = ConfigResource(ResourceType.TOPIC, topic), "max.message.bytes"
    with suppress(*CLIENT_ERRORS):  # The login may lack the rights.
        if limit := await chosen_size_limit(admin, topic):
            return limit == str(MAX_MESSAGE_BYTES)
        change = ConfigChange(name, AlterOp.SET, str(MAX_MESSAGE_BYTES))
        await admin.incremental_alter_configs({resource: [change]})
        _log.warning("For a large event, %s now has %s=%s.", topic, name, change.value)
        return True
    return False


def _payload(form: bytes) -> bytes:
    """Decode the form `payload=…`. `urllib` would make an object for each of millions of escapes."""
    return a2b_qp(
        form.removeprefix(b"payload=").replace(b"=", b"%3D").translate(_AS_QUOTED_PRINTABLE)
    )


def _fields(data: bytes) -> object:
    """Parse JSON or a form, with numbers as they were written. Any other body has no fields."""
    with suppress(ValueError, RecursionError):
        text = data.decode(errors="replace")
        if not text.lstrip().startswith(("{", "[")):
            form = dict(parse_qsl(text, max_num_fields=1_000))
            # Slack puts JSON into this field.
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

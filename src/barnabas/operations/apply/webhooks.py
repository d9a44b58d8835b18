"""Reads the section `webhooks` of an application's file. docs/gateway.md has the format."""

import re
from dataclasses import dataclass, field
from typing import Final

from yaml import MappingNode, Node

from barnabas.operations.apply.document import Document
from barnabas.operations.apply.spec import read_secret
from barnabas.security.scram import MECHANISMS
from barnabas.security.webhook_signatures import SCHEMES, SIGNATURE_HEADER, signing_key

PAYLOAD_BYTES: Final = 25 << 20
"""The largest event that GitHub sends."""
MAX_MESSAGE_BYTES: Final = PAYLOAD_BYTES + (1 << 20)
"""The `max.message.bytes` with which a topic takes such an event and its headers."""
_MECHANISMS: Final = (*MECHANISMS, "PLAIN")
_MECHANISM: Final = "SCRAM-SHA-512"
_KEYS: Final = ("topic", "scheme", "secret", "key", "keep_headers", "user", "password", "mechanism")
_SENDERS_HEADERS: Final = {
    "github": "x-github-*",
    "stripe": "stripe-*",
    "shopify": "x-shopify-*,shopify-*",
    "slack": "x-slack-*",
    "standard": "webhook-*,svix-*",
}
"""The headers that are kept by default. Any other could be a secret that a proxy has added."""
_NAME: Final = re.compile(r"(?!\.\.?$)[\w.-]{1,249}", re.ASCII)


@dataclass(frozen=True)
class Webhook:
    """A sender that may write to one topic. Its records' key is from a field or a header, or null."""

    name: str
    topic: str
    scheme: str
    signing_keys: tuple[bytes, ...] = field(repr=False)
    key_field: str | None = None
    key_header: str | None = None
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    mechanism: str = _MECHANISM
    keep_headers: str = "*"
    application: str | None = None
    """The `name` of the file that has deployed it, or that a gateway has read it from."""


def read_webhook(file: Document, name: str, node: Node, passwords: bool) -> Webhook:
    given = file.fields(node, _KEYS)
    texts = {k: file.text(given[k]) for k in ("topic", "scheme", "user", "mechanism") if k in given}
    topic, scheme = texts.get("topic", name), texts.get("scheme", name).lower()
    if not (_NAME.fullmatch(name) and _NAME.fullmatch(topic)):
        raise file.error(node, "a webhook's name and topic have a-z, A-Z, 0-9, '.', '_' and '-'.")
    if scheme not in SCHEMES:
        raise file.error(given.get("scheme", node), f"{name} needs a scheme: {', '.join(SCHEMES)}.")
    try:
        secrets = [read_secret(file, each) for each in file.items(given.get("secret"))]
        keys = tuple(signing_key(scheme, each) for each in secrets)
    except ValueError as error:
        raise file.error(given["secret"], f"{error}.") from None
    for each in filter(file.local_values.__contains__, secrets):
        file.local_values[keys] = file.local_values[each]
    if not keys:
        raise file.error(node, f"{name} needs a secret, such as `secret: {{env: HOOK_SECRET}}`.")
    if given.keys() & {"user", "password", "mechanism"} and not given.keys() >= {
        "user",
        "password",
    }:
        raise file.error(node, f"the login of {name} needs a user and a password.")
    if (mechanism := texts.get("mechanism", _MECHANISM).upper()) not in _MECHANISMS:
        raise file.error(given["mechanism"], f"expected one of {', '.join(_MECHANISMS)}.")
    password = read_secret(file, given["password"]) if passwords and "user" in given else None
    key = _key(file, given["key"]) if "key" in given else {}
    login = texts.get("user"), password, mechanism
    usual = f"content-type,user-agent,{_SENDERS_HEADERS[scheme]}"
    kept = ",".join(file.texts(given["keep_headers"])) if "keep_headers" in given else usual
    if SIGNATURE_HEADER.search(f"{kept},{key.get('header')}"):
        raise file.error(node, f"{name} can't store a signature, with which readers could post.")
    return Webhook(name, topic, scheme, keys, key.get("field"), key.get("header"), *login, kept)


def _key(file: Document, node: Node) -> dict[str, str]:
    given = file.fields(node, ("field", "header")) if isinstance(node, MappingNode) else {}
    if len(given) != 1:
        raise file.error(node, "expected {field: PATH} or {header: NAME}, which holds the key.")
    return {kind: file.text(each) for kind, each in given.items()}

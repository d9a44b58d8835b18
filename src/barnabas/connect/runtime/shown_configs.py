"""Hides the secrets in a connector's config when it is shown, and restores them when it is saved.

The REST API follows these rules. The console applies them too, since Kafka's worker hides nothing.
"""

import re
from collections.abc import Container, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import unquote

from barnabas.connect.errors import ConnectError
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.secrets import HIDDEN, without_url_passwords

_WORDS: Final = (
    r"passw(?:or)?d|passphrase|pwd|secret|token|credential|(?:api|access|account|private)[._-]?key"
    r"|(?<![a-z])(?:pass|auth)(?![a-z.])"
)
_SECRET_NAME: Final = re.compile(
    rf"{_WORDS}|jaas\.config|user\.info|keystore\.key|authorization|keyfile|customer\.key|salt",
    re.I,
)
_PRIVATE_KEY: Final = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY")
_IN_A_VALUE: Final = re.compile(
    rf"""(://[^/:@\s]*:)(?:\S+|[^/\n]+)(?=@)  # user:password@host
    | (https?://)[^/:@\s]+(?=@)  # token@host
    | (oracle:\w+:[^/@\s]+/).+(?=@)  # user/password@host
    | ([?&]\w{{0,40}}(?:{_WORDS}|sig)\w{{0,40}}=)[^&\n]+  # only & ends a URL's parameter
    | ((?:{_WORDS}|\bsig|authorization)\w{{0,40}}["']?\s*[=:]\s*)
      (?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|\{{(?:[^}}]|\}}\}})*\}}|[^;\n]+)""",
    re.I | re.X,
)
# Shorter secrets are not redacted from messages, because they also occur in ordinary words.
_SHORTEST_REDACTED: Final = 4
_PLACEHOLDER: Final = re.compile(r"\$\{[^{}]*\}")
_NAMES_PLUGIN: Final = re.compile(r"connector\.class|(\w+\.converter|\w+\..+(?=\.type))(?:\.type)?")
"""Matches the settings that name a plugin. The group is the prefix of that plugin's settings."""


def declared_passwords(plugins: Plugins, config: Mapping[str, str]) -> set[str]:
    """Return the settings that the config's plugins declare as passwords. May block."""
    found = set[str]()
    for named in filter(None, map(_NAMES_PLUGIN.fullmatch, config)):
        prefix = f"{named[1]}." if named[1] else ""
        with suppress(ConnectError):
            for each in plugins.find(config[named[0]]).load().settings:
                if each.type == "password":
                    found.update(prefix + name for name in (each.name, *each.aliases))
    return found


def masked(config: Mapping[str, str], passwords: Container[str]) -> dict[str, str]:
    """Return the config with `[hidden]` in place of each secret.

    `passwords` names the settings that the connector declares as passwords. Other secrets are
    recognised by the setting's name, and inside URLs, connection strings and JSON.
    """
    return {name: _masked(name, value, passwords) for name, value in config.items()}


def _masked(name: str, value: str, passwords: Container[str]) -> str:
    if not value or _PLACEHOLDER.fullmatch(value):
        return value
    if name in passwords or _SECRET_NAME.search(name) or _PRIVATE_KEY.search(value):
        return HIDDEN
    return _IN_A_VALUE.sub(_hidden, without_url_passwords(value))


def _hidden(found: re.Match[str]) -> str:
    is_placeholder = _PLACEHOLDER.fullmatch(found[0].removeprefix(_lead(found)))
    return found[0] if is_placeholder else _lead(found) + HIDDEN


def _lead(found: re.Match[str]) -> str:
    """Return the text before the secret in a match of `_IN_A_VALUE`."""
    return found[found.lastindex or 0]


def unmasked(
    edited: Mapping[str, str], stored: Mapping[str, str], passwords: Container[str]
) -> dict[str, str]:
    """Return `edited` with its hidden secrets restored from `stored`.

    A setting is restored only if it is exactly as `masked` returned it. Any other value with
    `[hidden]` in a secret's place raises `ConnectError`, because that word would otherwise be saved
    as the secret.
    """
    shown, restored = masked(stored, passwords), dict(edited)
    for name, value in edited.items():
        if value == shown.get(name):
            restored[name] = stored[name]
        elif HIDDEN in value and HIDDEN in _masked(name, value.replace(HIDDEN, "x"), passwords):
            raise ConnectError(
                f"{name} is new or changed, so type its secret in place of {HIDDEN}."
            )
    return restored


def redacted(text: str, config: Mapping[str, str], passwords: Container[str]) -> str:
    """Remove the config's secrets from a message of the Connect worker.

    A secret inside a longer value, such as a URL's password, is removed even if it is quoted alone.
    """
    found = set()
    for name, shown in masked(config, passwords).items():
        if shown == HIDDEN:
            found.add(config[name])
        if shown != config[name]:
            inside = _IN_A_VALUE.finditer(config[name])
            found |= {each[0].removeprefix(_lead(each)).strip("\"'{}") for each in inside}
    for secret in sorted(found | set(map(unquote, found)), key=len, reverse=True):
        if len(secret) >= _SHORTEST_REDACTED:
            text = text.replace(secret, HIDDEN)
    return text

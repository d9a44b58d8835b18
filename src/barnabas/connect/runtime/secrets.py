"""Resolves the `${provider:path:key}` placeholders in configs, and keeps secrets out of messages.

Every value that a config provider returns is remembered, and so is every literal password in a
config. `Secrets.redact` removes them from text before it is logged or shown.
"""

import json
import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import unquote, unquote_plus

from barnabas import AdminError, properties
from barnabas.client.errors import ClientError
from barnabas.client.properties_file import read_text
from barnabas.connect.access import real_path
from barnabas.connect.config import Setting, parsed, suggestion
from barnabas.connect.errors import ConfigError, ConnectError, Problem
from barnabas.properties import ConfigError as PropertiesError
from barnabas.serialization.text import TextError
from barnabas.telemetry import message_of, traceback_of
from barnabas.wire.errors import KafkaError

HIDDEN: Final = "[hidden]"
MAX_FILE_BYTES: Final = 1 << 20
_PLACEHOLDER: Final = re.compile(r"\$\{([^}:$]*):(?:([^}:$]*):)?([^}$]*)\}")
_SENSITIVE: Final = re.compile(
    r"(password|secret|secret\.access\.key|jaas\.config|user\.info|token|api\.key)$"
)
_URL_PASSWORD: Final = re.compile(
    r"(://[^/:@\s]{0,200}:)[^/\s]{1,500}@|(password=)\S+", re.IGNORECASE
)
"""Finds the passwords of URLs in any text."""
_BEFORE_HOST: Final = re.compile(
    r"://[^/:?\s]{0,200}:(?!\d*(?:[/,][^@?;&(]*)?[?;&(][^@]*=)(.{1,500})@", re.DOTALL
)
"""Finds the password in `://user:password@`.

It does not match `://host:5432/shop?user=ada@server`, where the @ is part of a parameter.
"""
_IN_PARAMETER: Final = re.compile(r"(?:password|pwd)\s*=([^&]+(?:&[^&=]*(?=&|$))*)", re.IGNORECASE)
"""Finds the value of a `password=` or `pwd=` parameter.

Text after an & counts as part of the password, unless it has the form NAME=VALUE.
"""
_WITHOUT_SCHEME: Final = re.compile(r"(?:[\w.:-]+,\s*)*?([\w.%-]+:.+@[\w.:\[\]-]+(?:[/,]\S*)?)")
"""Matches a URL without a scheme, such as `user:password@host:9200`, possibly after other hosts.

The search sinks accept this as an http URL.
"""
_PROVIDERS: Final = ("FileConfigProvider", "DirectoryConfigProvider", "EnvVarConfigProvider")
Provider = Callable[[str, str], str]


def read_small_file(path: Path, *, is_properties: bool = False) -> str:
    """Read a text file of at most 1 MiB. Raises `ConnectError`."""
    try:
        return read_text(path.absolute(), MAX_FILE_BYTES, is_properties=is_properties)
    except OSError as error:
        raise ConnectError(f"{path} can't be read: {error.strerror}") from None
    except TextError:  # Its message would show a byte of the secret.
        raise ConnectError(
            f"{path} is not a text file of at most 1 MiB; save it as UTF-8"
        ) from None


def read_properties(path: Path) -> dict[str, str]:
    """Read a Java properties file. Raises `ConnectError`."""
    try:
        return properties.load(read_small_file(path, is_properties=True))
    except PropertiesError:
        raise ConnectError(f"{path} is not a properties file") from None


class Secrets:
    """The worker's config providers, and every secret seen so far, which `redact` then hides."""

    def __init__(self, worker: Mapping[str, str], *, exposed: bool = False) -> None:
        """Create the providers that the `worker` config lists.

        `exposed` says that the REST API listens on more than loopback. Each provider must then have
        an allowlist of paths or variables.
        """
        self._known: dict[str, str] = {}
        self._providers: dict[str, Provider] = {}
        for name in filter(None, map(str.strip, worker.get("config.providers", "").split(","))):
            self._providers[name] = _provider(f"config.providers.{name}.", worker, exposed)

    def resolve(self, raw: Mapping[str, str]) -> tuple[dict[str, str], list[Problem]]:
        """Return `raw` with its placeholders replaced by their values, and the problems found.

        A placeholder that names an unknown provider is left unchanged.
        """
        resolved, problems = dict(raw), []
        for key, text in raw.items():
            try:
                # A value without placeholders stays the same object, which may know its file.
                resolved[key] = _PLACEHOLDER.sub(self._lookup, text) if "${" in text else text
            except (ConnectError, ValueError) as error:
                problems.append(Problem(key, str(error)))
            if _SENSITIVE.search(key):
                self.hide(resolved[key])
            for password in _passwords_in(resolved[key]):
                self.hide(password)
        return resolved, problems

    def _lookup(self, match: re.Match[str]) -> str:
        provider = self._providers.get(match[1])
        if provider is None:
            return match[0]
        value = provider(match[2] or "", match[3])
        if value.strip():
            self._known[value.strip()] = match[0]
        return value

    def hide(self, value: str | None) -> None:
        """Add a literal password to the secrets to redact.

        Values under 4 characters are ignored.
        """
        if value and len(value.strip()) >= 4:
            self._known.setdefault(value.strip(), HIDDEN)

    def restore(self, text: str, raw: Mapping[str, str]) -> str:
        """Replace each secret in `text` by its placeholder, if `raw` has that placeholder."""
        for value, placeholder in self._longest_first():
            if placeholder != HIDDEN and any(placeholder in each for each in raw.values()):
                text = _replace(text, value, placeholder)
        return text

    def redact(self, text: str) -> str:
        """Return `text` with all known secrets and all passwords in URLs hidden."""
        for value, _ in self._longest_first():
            forms = {value, repr(value)[1:-1]}
            # A line of the JSON log escapes both once more.
            for form in forms | {json.dumps(each, ensure_ascii=False)[1:-1] for each in forms}:
                text = _replace(text, form, HIDDEN)
        return _URL_PASSWORD.sub(lambda m: f"{m[1]}{HIDDEN}@" if m[1] else m[2] + HIDDEN, text)

    def describe(self, error: BaseException) -> str:
        """Return the redacted text of an error for a status or a log.

        It includes the traceback only if the error is of an unexpected type.
        """
        if isinstance(error, ConnectError):
            return self.redact(str(error))
        if isinstance(error, KafkaError | ClientError | AdminError):
            return self.redact(f"{type(error).__name__}: {error}")
        trace = traceback_of(error)
        return self.redact(f"{type(error).__name__}: {message_of(error)}\n{trace}")[:16_000]

    def _longest_first(self) -> list[tuple[str, str]]:
        return sorted(self._known.copy().items(), key=lambda pair: -len(pair[0]))


def _passwords_in(value: str) -> set[str]:
    """Return the passwords in a setting whose value is a URL, both as written and URL-decoded.

    A driver may split the URL differently, for example by taking the text after an @ in the
    password as the host. Its error would then quote only a part of the password, so the parts are
    returned too.
    """
    if "://" not in value and not value.startswith("jdbc:"):
        if len(value) > 1000 or not (bare := _WITHOUT_SCHEME.fullmatch(value)):
            return set()
        value = f"://{bare[1]}"
    found = set(_IN_PARAMETER.findall(value))
    found |= {each.partition("&")[0] for each in found}
    if before_host := _BEFORE_HOST.search(_IN_PARAMETER.sub("=", value)):
        found |= {before_host[1], *re.split("[@/?#]", before_host[1])}
    return {form(each) for each in found for form in (str, unquote, unquote_plus)}


def without_url_passwords(value: str) -> str:
    """Return a setting's value with any passwords hidden, if the value is a URL."""
    for password in sorted(filter(None, _passwords_in(value)), key=len, reverse=True):
        if not _PLACEHOLDER.fullmatch(password):
            value = re.sub(rf"(?<=[:=]){re.escape(password)}(?=[@&]|$)", HIDDEN, value)
    return value


def _replace(text: str, value: str, by: str) -> str:
    """Replace `value` in `text`. A value under 4 characters is replaced only as a whole word."""
    if len(value) >= 4:
        return text.replace(value, by)
    return re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", lambda _: by, text)


def _provider(prefix: str, worker: Mapping[str, str], exposed: bool) -> Provider:
    kind = worker.get(f"{prefix}class", "").strip().rpartition(".")[2]
    if kind not in _PROVIDERS:
        hint = suggestion(kind, _PROVIDERS)
        raise ConfigError(f"{prefix}class", f"must be one of {', '.join(_PROVIDERS)}.{hint}")
    on_env = kind == "EnvVarConfigProvider"
    name = f"{prefix}param.{'allowlist.pattern' if on_env else 'allowed.paths'}"
    limit = parsed([Setting(name, "regex" if on_env else "list", None)], worker)[name]
    if limit is None and exposed:
        raise ConfigError(name, "is required when REST listens beyond loopback")
    if on_env:
        return lambda _path, key: _from_environment(key, limit)
    folders = None if limit is None else [real_path(each) for each in limit]
    if kind == "DirectoryConfigProvider":
        return lambda path, key: _from_directory(path, key, folders)
    return lambda path, key: _from_file(path, key, folders)


def _from_environment(key: str, allowed: re.Pattern[str] | None) -> str:
    if (allowed is not None and not allowed.fullmatch(key)) or key not in os.environ:
        raise ConnectError(f"the environment variable {key} is not set, or not in the allowlist")
    return os.environ[key]


def _allowed(path: str, folders: Sequence[Path] | None) -> Path:
    real = real_path(path)
    if folders is not None and not any(map(real.is_relative_to, folders)):
        raise ConnectError(f"{path} is outside the provider's allowed.paths")
    return real


def _from_directory(path: str, key: str, folders: Sequence[Path] | None) -> str:
    if "/" in key:
        raise ConnectError("the key must be the name of a file in the directory")
    return read_small_file(_allowed(os.path.join(path, key), folders)).removesuffix("\n")


def _from_file(path: str, key: str, folders: Sequence[Path] | None) -> str:
    found = read_properties(_allowed(path, folders))
    if key not in found:
        raise ConnectError(f"{path} has no key {key!r}")
    return found[key]

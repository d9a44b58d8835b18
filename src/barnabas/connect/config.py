"""Declares the settings of plugins, and parses configs according to them.

No setting is ignored silently. A plugin lists each key that it knows in one of four class
attributes:

- `settings` are parsed, and take effect.
- `accepted` take effect too, but the plugin reads them as text from `config.raw`.
- `unused` are harmless to ignore. They are reported to the user.
- `refused` make the config invalid.

Any other key is reported as unknown. If its name suggests that it protects or selects data (see
`guards_data`), a built-in plugin refuses it instead.

Some plugins have two *output forms*, which the setting `output.form` chooses between. The Java form
is what the Java plugin writes, and the other is Barnabas's native output. See `forms`.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from difflib import get_close_matches
from fnmatch import fnmatchcase
from typing import Any, Final, Literal, TypeAlias
from unicodedata import normalize

from barnabas.connect.errors import Problem, raise_problems
from barnabas.connect.patterns import compile_pattern

REQUIRED: Final[Any] = object()
JAVA: Final = "java"
BARNABAS: Final = "barnabas"
_SAME: Final[Any] = object()
SettingType: TypeAlias = Literal[
    "string",
    "boolean",
    "short",
    "int",
    "long",
    "double",
    "list",
    "class",
    "password",
    "regex",
    "path",
    "command",
]
_BITS: Final = {"short": 16, "int": 32, "long": 64}
_GUARDS_DATA: Final = re.compile(
    r"(^|[._-])(ssl|tls|sse|kms|acl|sasl|kerberos|(en|de)crypt|mask|hash|redact|truncate|filter"
    r"|include|exclude|(white|black|allow|deny|block)list)",
    re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting of a plugin. Without a `default` it is required.

    The types are Kafka's, with three additions. A "regex" is compiled by RE2, a "path" must lie in
    the worker's allowed folders, and a "command" must name one of the worker's `commands.*`.

    Example:
        assert Setting("batch.size", "int", 100, "Rows per write.", minimum=1).parse("5") == 5
    """

    name: str
    type: SettingType = "string"
    default: Any = REQUIRED
    doc: str = ""
    _: KW_ONLY
    choices: Sequence[str] = ()
    """The allowed values.

    They match case-insensitively, and the parsed value has the spelling given here.
    """
    minimum: float | None = None
    maximum: float | None = None
    aliases: Sequence[str] = ()
    """Other names for the same setting."""
    check: Callable[[Any], object] | None = None
    """A function that is called with the parsed value, and raises `ValueError` to refuse it."""
    group: str | None = None
    java_default: Any = _SAME
    """The default to use instead of `default` when `output.form` is java."""
    lossy_default: Any = _SAME
    """Java's default, if that loses data. It applies only if the config sets `output.form=java`."""

    def in_form(self, form: str, *, lossy: bool = False) -> Setting:
        """Return this setting with the default that applies in the given output `form`.

        `lossy` says that the config sets `output.form=java` itself.
        """
        if lossy and self.lossy_default is not _SAME:
            return replace(self, default=self.lossy_default)
        differs = form == JAVA and self.java_default is not _SAME
        return replace(self, default=self.java_default) if differs else self

    def text_in(self, raw: Mapping[str, str]) -> str | None:
        """Return the text that `raw` has under this setting's name or an alias, or None."""
        return next((raw[name] for name in (self.name, *self.aliases) if name in raw), None)

    def parse(self, text: str) -> Any:
        """Return `text` converted to the setting's type. Raises `ValueError` if it is not valid."""
        value = self._typed(text if self.type == "password" else text.strip())
        if self.choices:
            value = list(map(self._chosen, value)) if self.type == "list" else self._chosen(value)
        if self.minimum is not None and value < self.minimum:
            raise ValueError(f"{value} is less than {self.minimum}")
        if self.maximum is not None and value > self.maximum:
            raise ValueError(f"{value} is more than {self.maximum}")
        if self.check is not None:
            self.check(value)
        return value

    def _typed(self, text: str) -> Any:
        if self.type == "boolean":
            if text.lower() not in ("true", "false"):
                raise ValueError(f"{text!r} is neither true nor false")
            return text.lower() == "true"
        if self.type in _BITS or self.type == "double":
            return _number(text, self.type)
        if self.type == "list":
            return [item.strip() for item in text.split(",") if item.strip()]
        return compile_pattern(text) if self.type == "regex" else text

    def _chosen(self, text: str) -> str:
        for choice in self.choices:
            if choice.lower() == text.lower():
                return choice
        raise ValueError(
            f"{text!r} is not one of {', '.join(self.choices)}.{suggestion(text, self.choices)}"
        )


OUTPUT_FORM: Final = Setting(
    "output.form",
    default=None,
    doc="java writes the same output as the Java plugin, even where that drops data. barnabas "
    "writes Barnabas's native output. If it is not set, nothing is dropped, and a connector keeps "
    "its notation. A new one gets Java's under a Java class name, and otherwise Barnabas's.",
    choices=(JAVA, BARNABAS),
)
"""The setting `output.form`, which a plugin with two output forms lists in its `settings`.

The worker always fills in a value.
"""


@dataclass(frozen=True, slots=True)
class Unused:
    """Settings that are safe to ignore because they don't change the data, such as Java's tuning.

    `names` are glob patterns, separated by spaces. Each time the connector starts, the matching
    keys of its config are logged with `reason`. A key that is also in `settings`, `refused` or
    `accepted` is handled by those instead.

    Example:
        unused = (Unused("max.queue.size*", "There is no queue."),)
    """

    names: str
    reason: str = "It tunes Java's implementation."

    def covers(self, key: str) -> bool:
        """Return whether the rule applies to `key`."""
        return matches(key, self.names.split())


def matches(key: str, patterns: Iterable[str]) -> bool:
    """Whether one of the glob patterns matches `key`."""
    return any(fnmatchcase(key, pattern) for pattern in patterns)


@dataclass(frozen=True, slots=True)
class Refused:
    """Settings that a plugin does not implement, and that would change what happens to the data.

    `names` are glob patterns, separated by spaces. `advice` tells the user what to do instead.
    `unless` lists the values that are accepted because they describe what the plugin does anyway.
    These values match case-insensitively, and an empty value is accepted too. A name that is in the
    plugin's `settings` is never refused.

    Example:
        refused = (Refused("s3.object.tagging*", "Use a bucket rule.", unless=["false"]),)
    """

    names: str
    advice: str = ""
    _: KW_ONLY
    unless: Sequence[str] = ()

    def covers(self, key: str) -> bool:
        """Return whether the rule applies to `key`."""
        return matches(key, self.names.split())

    def problem(self, key: str, text: str) -> Problem | None:
        """Return the problem with setting `key` to `text`, or None. The message omits the value."""
        if text.strip().lower() in ("", *map(str.lower, self.unless)):
            return None
        only = f"supports only {' or '.join(self.unless)}" if self.unless else "is not supported"
        return Problem(key, f"{only}. {self.advice or 'Remove it to run without it.'}")


def _number(text: str, kind: str) -> int | float:
    try:
        number = float(text) if kind == "double" else int(text)
    except ValueError:
        raise ValueError(
            f"{text!r} is not a {'' if kind == 'double' else 'whole '}number"
        ) from None
    limit = 1 << (_BITS[kind] - 1) if kind in _BITS else math.inf
    if not -limit <= number < limit:
        raise ValueError(f"{text} is out of range for type {kind}")
    return number


class Config(Mapping[str, Any]):
    """A plugin's parsed settings by name, with defaults.

    Args:
        values: The parsed settings.
        raw: Every key of the config, as text.

    Example:
        config = Config({"batch.size": 5}, {"batch.size": "5", "db.user": "ann"})
        assert config["batch.size"] == 5 and config.prefixed("db.") == {"user": "ann"}
    """

    def __init__(self, values: Mapping[str, Any], raw: Mapping[str, str]) -> None:
        self._values = values
        self.raw = raw

    def __getitem__(self, name: str) -> Any:
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    @property
    def java_form(self) -> bool:
        """Whether `output.form` is java, so that the output must match the Java plugin's."""
        return self._values.get(OUTPUT_FORM.name) == JAVA

    def prefixed(self, prefix: str) -> dict[str, str]:
        """Return the raw settings whose keys begin with `prefix`, with the prefix removed."""
        return prefixed(self.raw, prefix)


def prefixed(raw: Mapping[str, str], prefix: str) -> dict[str, str]:
    """Return the entries of `raw` whose keys begin with `prefix`, with the prefix removed."""
    return {key[len(prefix) :]: value for key, value in raw.items() if key.startswith(prefix)}


def parse(settings: Iterable[Setting], raw: Mapping[str, str]) -> tuple[Config, list[Problem]]:
    """Parse `raw`, and return the config and its problems. A setting with a problem gets None."""
    settings = list(settings)
    known = {name for each in settings for name in (each.name, *each.aliases)}
    values: dict[str, Any] = {}
    problems = []
    for setting in settings:
        text = setting.text_in(raw)
        values[setting.name] = None
        required = setting.default is REQUIRED
        if text is not None and not text.strip() and (required or setting.default is None):
            text = None
        if text is None and required:
            close = get_close_matches(setting.name, [k for k in raw if k not in known], 1, 0.75)
            hint = f" Did you mean it by {close[0]!r}?" if close else ""
            problems.append(Problem(setting.name, f"is required. {setting.doc}".strip() + hint))
        elif text is None and not (setting.type == "regex" and setting.default is not None):
            values[setting.name] = setting.default
        else:
            try:
                values[setting.name] = setting.parse(setting.default if text is None else text)
            except ValueError as error:
                problems.append(Problem(setting.name, str(error)))
    return Config(values, raw), problems


def parsed(settings: Iterable[Setting], raw: Mapping[str, str]) -> Config:
    """Like `parse`, but return only the config and raise `ConfigError` if it has problems."""
    config, problems = parse(settings, raw)
    raise_problems(problems)
    return config


def overridden(settings: Iterable[Setting], raw: Mapping[str, str]) -> dict[str, str]:
    """Find the keys that have no effect because another name of the same setting takes precedence.

    Return the reason for each such key. Two names that have the same value are not reported.
    """
    found: dict[str, str] = {}
    for setting in settings:
        names = [name for name in (setting.name, *setting.aliases) if name in raw]
        found |= {n: f"{names[0]} replaces it." for n in names if raw[n] != raw[names[0]]}
    return found


def refusals(
    settings: Iterable[Setting], raw: Mapping[str, str], refused: Sequence[Refused]
) -> tuple[list[Problem], dict[str, str]]:
    """Apply the `refused` rules to `raw`. Return the problems, and the entries that no rule covers.

    If several rules cover a key, the first one decides.
    """
    known = {name for each in settings for name in (each.name, *each.aliases)}
    problems, rest = [], {}
    for key, text in raw.items():
        rule = next((each for each in refused if key not in known and each.covers(key)), None)
        if rule is None:
            rest[key] = text
        elif problem := rule.problem(key, text):
            problems.append(problem)
    return problems, rest


def guards_data(key: str) -> bool:
    """Whether the name of an unknown setting suggests that it protects or selects data."""
    return _GUARDS_DATA.search(key) is not None


def unknown_keys(
    settings: Iterable[Setting], raw: Mapping[str, str], accepted: Iterable[str] = ()
) -> tuple[list[Problem], list[str]]:
    """Return a problem for each misspelled key of `raw`, and a list of the other unknown keys.

    Only misspellings are errors, because configs written for Java carry many keys that mean nothing
    here. `accepted` has glob patterns of additional valid keys.
    """
    known = [name for each in settings for name in (each.name, *each.aliases)]
    patterns = list(accepted)
    misspelled, others = [], []
    for key in raw:
        if key in known or matches(key, patterns):
            continue
        meant = next((name for name in known if name not in raw and is_typo(key, name)), None)
        if meant is None:
            others.append(key)
        else:
            misspelled.append(Problem(key, f"is not a setting. Did you mean {meant!r}?"))
    return misspelled, others


def is_typo(key: str, name: str) -> bool:
    """Whether two names differ only by case, separators, or one or two mistyped characters."""
    a, b = (text.lower().replace("_", ".").replace("-", ".") for text in (key, name))
    return a.replace(".", "") == b.replace(".", "") or _within(a, b, 1 if len(b) < 12 else 2)


def _within(a: str, b: str, edits: int) -> bool:
    """Whether the Damerau-Levenshtein distance is at most `edits`."""
    if abs(len(a) - len(b)) > edits:
        return False
    same = next((i for i, (x, y) in enumerate(zip(a, b, strict=False)) if x != y), None)
    if same is None:
        return True
    a, b = a[same:], b[same:]
    rests = [(a[1:], b), (a, b[1:]), (a[1:], b[1:])]
    if a[:2] == b[1::-1]:
        rests.append((a[2:], b[2:]))
    return edits > 0 and any(_within(x, y, edits - 1) for x, y in rests)


def suggestion(name: str, known: Iterable[str]) -> str:
    """Return " Did you mean 'x'?" for the closest name in `known`, or "" if none is close."""
    folded = {each.casefold(): each for each in known}
    close = get_close_matches(normalize("NFKC", name[:200]).casefold(), folded, 1)
    return f" Did you mean {folded[close[0]]!r}?" if close else ""


def as_text(value: object) -> str:
    """Convert a value from a JSON or YAML config to the text that a properties file would have."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list | tuple):
        return ",".join(map(as_text, value))
    return str(value)

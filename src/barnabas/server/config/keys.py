"""`ConfigKey`, the definition of one config, and the types of its fields."""

from typing import Literal, NamedTuple, TypeAlias

ConfigType: TypeAlias = Literal[
    "boolean", "string", "int", "short", "long", "double", "list", "class", "password"
]
"""How a value is parsed; Kafka's `ConfigDef.Type` in lower case."""

Dynamic: TypeAlias = Literal["R", "C", "B", "L", "D"]
"""When and how a broker config may change.

* R: read-only. It changes only with a restart.
* C: at run time, for the whole cluster or for one broker.
* B: at run time, for one broker only.
* L: like B, but only with a listener's prefix.
* D: only at run time. It has no meaning in a file.
"""

Valid: TypeAlias = tuple[object, ...] | None
"""The rule that a parsed value must satisfy, which `values.check` applies. None means no rule.

* `("range", lowest or None, highest or None)`. Both ends are included.
* `("list", may be empty, may be null, allowed entries or ())`. Duplicate entries are dropped.
* `("in", entries)` or `("in-any-case", entries)`.
* A rule without parameters: `("non-null",)`, `("non-empty",)`, `("gzip-level",)`,
  `("throttled-replicas",)`, `("voters",)`, `("bootstrap-servers",)`, `("offset-reset",)`,
  `("broker-count",)` or `("listen-address",)`.
"""


class ConfigKey(NamedTuple):
    """The definition of one config: its name, type, default and limits."""

    name: str
    type: ConfigType
    default: str | None
    """The default as text. None if the config is unset by default, or is `required`."""
    valid: Valid
    required: bool = False
    hidden: bool = False
    """Whether DescribeConfigs omits the config unless it is set."""
    dynamic: Dynamic = "R"
    """When a broker config may change. It is ignored for topic configs, which are all dynamic."""

    @property
    def sensitive(self) -> bool:
        """Whether the value must never be shown."""
        return self.type == "password"

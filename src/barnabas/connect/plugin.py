"""Describes a plugin by its names and its class, without having to import the class."""

from collections.abc import Sequence
from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING

from barnabas.connect.errors import ConnectError

if TYPE_CHECKING:
    from barnabas.connect.connector import Connector
    from barnabas.connect.converters.base import Converter
    from barnabas.connect.transforms.base import Predicate, Transform

type PluginClass = type[Connector | Converter | Transform | Predicate]


@dataclass(frozen=True, slots=True)
class Plugin:
    """One plugin that a worker can load.

    `kind` is source, sink, converter, transformation or predicate. `name` is the Java class name if
    the plugin has a Java counterpart. `target` is either the class itself, or the name of a module
    in which `attribute` names the class.
    """

    kind: str
    name: str
    target: PluginClass | str
    attribute: str = ""
    aliases: Sequence[str] = ()
    own_names: Sequence[str] = ()
    """Short names under which the plugin writes Barnabas's own output.

    Normally, a new connector imitates Java's output if its class name would also work in Kafka
    Connect. These names are exempt, because Barnabas's manual uses them in its examples.
    """
    without_driver: str = ""
    """If the class can't be imported without a database's driver: a module that can, and whose
    `SourceBase` has the class's settings and `topics_written`."""

    @property
    def names(self) -> set[str]:
        """All names of the plugin: the full name, its short forms and the aliases."""
        return {*_spellings(self.name), *self.aliases}

    def is_java_name(self, name: str) -> bool:
        """Whether `name` is a name under which Java's worker would find the Java counterpart."""
        classes = [n for n in (self.name, *self.aliases) if n.startswith(("io.", "org.", "com."))]
        name = name.strip()
        return name not in self.own_names and any(name in _spellings(each) for each in classes)

    def load(self) -> PluginClass:
        """Import and return the class.

        Raises `ConnectError` if a library that it needs is missing.
        """
        if not isinstance(self.target, str):
            return self.target
        try:
            found: PluginClass = getattr(import_module(self.target), self.attribute)
        except ImportError as error:
            raise ConnectError(f"{self.name} can't be loaded: {error}") from error
        return found


def _spellings(name: str) -> set[str]:
    """Return a class's full name, and its simple name with and without Connector or Converter."""
    simple = name.rpartition(".")[2]
    return {name, simple, simple.removesuffix("Connector").removesuffix("Converter") or simple}

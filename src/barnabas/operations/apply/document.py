"""Reads YAML strictly, with a line number in every error.

Scalars stay text, because YAML's own types would turn `no` into false, `010` into 8 and `1:30` into
90. Errors quote no values, because a misplaced one may be a password.
"""

import os
import re
from collections.abc import Collection
from difflib import get_close_matches
from functools import cached_property
from typing import Any, Final

import yaml
from yaml import MappingNode, Node, ScalarNode, SequenceNode

from barnabas.operations.apply.variables import read_dotenv
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import read_text

MAX_VALUES: Final = 1_000_000
"""Bounds the work for one file. A value counts when it is parsed, and at each use of its alias."""
MAX_TEXT_BYTES: Final = 32_767
_HINTS: Final = {
    "```": "Remove the lines with ```, which are Markdown.",
    "\xa0": "The file has no-break spaces. Replace them with spaces.",
    "\t": "The file has tabs. Replace them with spaces.",
    r"[ \[]\*": 'Put quotes around a value that begins with *, as in "*".',
}
_TAGS: Final = {f"tag:yaml.org,2002:{name}" for name in ("str", "seq", "map")}


def key_name(text: str) -> str:
    """The start of a key, for messages. YAML reads `password:abc` and `password=abc` as one key."""
    return re.sub(r"(?s)[:=\s].*", "...", text)[:100]


def is_null(node: Node, spellings: Collection[str] = ("", "null", "~")) -> bool:
    """Whether a node is one of `spellings`, without quotes."""
    return isinstance(node, ScalarNode) and not node.style and node.value.lower() in spellings


class Document:
    """One YAML file. Each method checks a node's type, and raises `Failure` for another."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.fallbacks: dict[str, str] = {}
        """For each variable that the environment lacked, where its value came from."""
        self.local_values: dict[object, str] = {}
        """The values that came from there, each with its variable."""
        self.secrets: set[str] = set()
        """The values that came from variables and other files."""
        self._values = 0

    @cached_property
    def dotenv(self) -> dict[str, str]:
        """The variables of the `.env` beside the file. It is read only once one is missing."""
        return read_dotenv(os.path.dirname(self.path))

    def root(self) -> Node:
        """Parse the file."""
        spend, text = self.spend, read_text(self.path)

        class Loader(yaml.BaseLoader):
            def compose_node(self, parent: Node | None, index: Any) -> Node:
                spend(1)
                return super().compose_node(parent, index)

        try:
            found: list[Node] = list(yaml.compose_all(text, Loader))
        except yaml.MarkedYAMLError as error:
            line = error.problem_mark.line + 1 if error.problem_mark else 1
            problem = re.sub(r"(alias|anchor|handle) ['\"].*", r"\1", str(error.problem))
            hint = next((_HINTS[each] for each in _HINTS if re.search(each, text)), None)
            raise Failure(f"{self.path}, line {line}: {problem}.", Exit.USAGE, hint) from None
        except yaml.YAMLError, ValueError, OverflowError:
            raise Failure(f"{self.path} has a character that YAML forbids.", Exit.USAGE) from None
        found = [each for each in found if not is_null(each)]
        if not found:
            raise Failure(f"{self.path} is empty.", Exit.USAGE)
        if found[1:]:
            raise self.error(found[1], "a second document begins. Merge it with the first.")
        return found[0]

    def spend(self, values: int) -> None:
        """Count values against `MAX_VALUES`."""
        self._values += values
        if self._values > MAX_VALUES:
            raise Failure(f"{self.path} expands to too many values. Split it.", Exit.USAGE)

    def error(self, node: Node, message: str) -> Failure:
        """The error for a mistake at `node`."""
        return Failure(f"{self.path}, line {node.start_mark.line + 1}: {message}", Exit.USAGE)

    def _expect(self, node: Node, kind: type[Node], what: str) -> None:
        self.spend(1)
        if node.tag not in _TAGS:
            raise self.error(node, "tags (!) are not supported. Put text in quotes.")
        if not isinstance(node, kind):
            raise self.error(node, f"expected {what}.")

    def text(self, node: Node) -> str:
        """A scalar, as it was typed."""
        self._expect(node, ScalarNode, "a single value")
        self.spend(len(node.value) // 100)
        if is_null(node, [""]):
            raise self.error(node, "a value is missing.")
        if re.search("[\ud800-\udfff]", node.value) or len(node.value.encode()) > MAX_TEXT_BYTES:
            raise self.error(node, f"a value must be at most {MAX_TEXT_BYTES} bytes of UTF-8.")
        return str(node.value)

    def items(self, node: Node | None) -> list[Node]:
        """The items of a list. A single value is a list of one, and None is an empty list."""
        if isinstance(node, SequenceNode):
            self._expect(node, SequenceNode, "a list")
            return list(node.value)
        return [] if node is None else [node]

    def texts(self, node: Node | None) -> list[str]:
        """Like `items`, for scalars."""
        return [self.text(each) for each in self.items(node)]

    def flag(self, node: Node | None) -> bool:
        """True or false. None is false."""
        text = "false" if node is None else self.text(node).lower()
        if node is not None and text not in ("true", "yes", "on", "false", "no", "off"):
            raise self.error(node, "expected true or false.")
        return text in ("true", "yes", "on")

    def number(self, node: Node | None, least: int, most: int) -> int | None:
        """A decimal integer."""
        if node is None:
            return None
        if not re.fullmatch("[0-9]{1,10}", self.text(node)) or not least <= int(node.value) <= most:
            raise self.error(node, f"expected a whole number from {least} to {most}.")
        return int(node.value)

    def mapping(self, node: Node | None) -> dict[str, Node]:
        """A mapping, with its merge keys (`<<`) resolved. A missing one is empty."""
        if node is None or is_null(node):
            return {}
        self._expect(node, MappingNode, "entries of the form `name: value`")
        own: dict[str, Node] = {}
        merged: dict[str, Node] = {}
        for key, value in node.value:
            name = self.text(key)
            if name == "<<" and not key.style:
                for each in self.items(value):
                    merged = self.mapping(each) | merged
            elif name in own:
                raise self.error(key, f"{key_name(name)} is given twice.")
            elif is_null(value, [""]) and re.search("[:=]", name):
                raise self.error(key, f"{key_name(name)} needs a colon and a space after its name.")
            else:
                own[name] = value
        return merged | own

    def fields(self, node: Node | None, known: Collection[str]) -> dict[str, Node]:
        """A mapping with keys from `known`, which may be typed with `-` or `.` for `_`.

        Keys that begin with `x-` are skipped. They hold anchors, as in a compose file.
        """
        found: dict[str, Node] = {}
        for typed, value in self.mapping(node).items():
            name = re.sub("[-.]", "_", typed)
            if name in found:
                raise self.error(value, f"{name} is given twice.")
            if name in known:
                found[name] = value
            elif not typed.startswith("x-"):
                near = get_close_matches(name.lower(), known, 1)
                hint = f"Did you mean {near[0]}?" if near else f"There are: {', '.join(known)}."
                key = next((k for k, v in node.value if v is value), value) if node else value
                raise self.error(key, f"unknown key {key_name(typed)}. {hint}")
        return found

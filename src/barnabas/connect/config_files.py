"""Parses configs in properties, JSON and YAML, for the command line and for tests."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from barnabas.connect.config import as_text
from barnabas.connect.errors import ConnectError


def documents_in(
    path: str, text: str, properties: Callable[[str], dict[str, str]]
) -> list[dict[str, Any]]:
    """Return the configs in a file's `text`. A JSON or YAML file may hold several.

    `properties` parses a file that is neither. Raises `ConnectError`.
    """
    suffix = Path(path).suffix.lower()
    if not text.strip():
        raise ConnectError(f"{path} is empty.")
    try:
        if suffix in (".yaml", ".yml"):
            found = _yaml(text)
        elif suffix == ".json" or text.lstrip().startswith(("{", "[")):
            found = [json.loads(text, parse_float=str, parse_int=str)]
        else:
            found = [properties(text)]
    except (ValueError, RecursionError) as error:
        raise ConnectError(f"{path} can't be read: {error}") from None
    documents = [each for one in found for each in (one if isinstance(one, list) else [one])]
    if not documents or not all(isinstance(each, dict) for each in documents):
        hint = "YAML has lines `name: value`; a .properties file has `name=value`."
        raise ConnectError(f"{path} does not hold settings.\n{hint}")
    return documents


def _yaml(text: str) -> list[Any]:
    """Parse YAML documents, keeping every scalar as text, even `007`, `no` and `1.10`.

    The exception is an unquoted `null` or `~`, which leaves a setting unset.
    """
    import yaml

    class Loader(yaml.BaseLoader):
        def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
            mapping = super().construct_mapping(node, deep)
            for key, value in {key.value: value for key, value in node.value}.items():
                if value.value in ("null", "~") and not value.style:
                    mapping[key] = None
            return mapping

    try:
        if sum(isinstance(each, yaml.AliasEvent) for each in yaml.parse(text)) > 20:
            raise ValueError("it has more than 20 aliases")
        return [each for each in yaml.load_all(text, Loader) if each]
    except yaml.MarkedYAMLError as error:
        # Report only the line's number and the problem. PyYAML's full message quotes the faulty
        # line, which may contain a password.
        line = error.problem_mark.line + 1 if error.problem_mark else "?"
        raise ValueError(f"line {line}: {error.problem}") from None
    except yaml.YAMLError as error:
        raise ValueError(str(error)) from None


def flatten(document: dict[str, Any]) -> dict[str, str]:
    """Turn a nested document into flat settings, joining keys with dots and lists with commas."""
    settings = dict(_flat(document, ""))
    return {key: as_text(value) for key, value in settings.items() if value is not None}


def _flat(document: dict[str, Any], prefix: str) -> Iterator[tuple[str, object]]:
    for key, value in document.items():
        if isinstance(value, dict):
            yield from _flat(value, prefix if key == "<<" else f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def connector_in(document: dict[str, Any], default_name: str) -> tuple[dict[str, str], Any]:
    """Return the config and `initial_state` of a flat config, or a body of `POST /connectors`."""
    wrapped = isinstance(document.get("config"), dict) and "connector.class" not in document
    config = flatten(document["config"] if wrapped else document)
    name = str(document.get("name") or config.get("name") or default_name).strip()
    return {**config, "name": name}, document.get("initial_state") if wrapped else None

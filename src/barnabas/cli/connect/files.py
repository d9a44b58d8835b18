"""Reads connector and worker configs from properties, JSON and YAML files."""

from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from barnabas.connect.config_files import connector_in, documents_in, flatten
from barnabas.connect.errors import ConnectError
from barnabas.operations.apply.application import has_connectors, read_application
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import parse_properties, read_text

STATES = ("RUNNING", "PAUSED", "STOPPED")


class ConnectorFile(NamedTuple):
    """One connector's config, and the file that it was read from."""

    path: str
    config: dict[str, str]
    initial_state: str | None
    application_file: str | None = None
    """If that file is an application's, its name. `path` then also has the line."""


class WorkerPlan(NamedTuple):
    """A worker's settings, and the connectors that it starts with."""

    settings: dict[str, str]
    connectors: list[ConnectorFile]
    exclusive: dict[str, str] | None = None
    """The connectors that only one standalone worker of a group may run at a time.

    It maps each connector's name to the name by which the group knows it
    (`connect/runtime/worker_config.py`).
    """


def read_documents(path: str) -> list[dict[str, Any]]:
    """Return the configs in a file. A JSON or YAML file may hold several. Raises `Failure`."""
    text = read_text(path)
    try:
        return documents_in(path, text, partial(parse_properties, path, code=Exit.USAGE))
    except ConnectError as error:
        raise Failure(str(error), Exit.USAGE) from None


def is_connector(document: dict[str, Any]) -> bool:
    """Whether a config is a connector's and not a worker's."""
    keys = flatten(document)
    return "name" in keys or any(key.endswith("connector.class") for key in keys)


def connectors_in(path: str, documents: list[dict[str, Any]] | None = None) -> list[ConnectorFile]:
    """Return the connectors that a file defines.

    Each document is either a flat config or a body of `POST /connectors`. A connector without a
    name is named after the file. The file may also be an application's barnabas.yaml.
    """
    if has_connectors(documents := documents or read_documents(path)):
        connectors = read_application(path, sections=["connectors"]).connectors
        return [ConnectorFile(each.place, each.config, None, path) for each in connectors]
    found = []
    for document in documents:
        config, initial = connector_in(document, Path(path).stem)
        if initial is not None and str(initial).upper() not in STATES:
            raise Failure(f"{path}: initial_state must be {', '.join(STATES)}.", Exit.USAGE)
        # `barnabas dev` passes on the connectors of an application's file, with their origin.
        place, file = document.get("x-place", path), document.get("x-file")
        found.append(ConnectorFile(place, config, initial and initial.upper(), file))
    return found

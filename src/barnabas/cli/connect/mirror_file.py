"""Turns a MirrorMaker 2 file (`clusters=A,B`) into one worker for each flow, such as A->B.

The connectors and the offsets topic get the same names as in Java, so a flow resumes where
`connect-mirror-maker.sh` stopped.
"""

from collections.abc import Mapping
from itertools import permutations
from typing import Final

from barnabas.cli.common.output import note
from barnabas.cli.connect.files import ConnectorFile, WorkerPlan
from barnabas.client.admin.settings import connection_settings
from barnabas.connect.config import prefixed
from barnabas.operations.exits import Exit, Failure

_ROLES: Final = ("producer.", "consumer.", "admin.")
_OF_WORKERS: Final = (
    *("offset.storage.", "config.storage.", "status.storage.", "offset.flush.", "task.shutdown."),
    *("config.providers", "connector.client.", "connector.allowed.", "exactly.once.source."),
)
_UNUSED: Final = (*_ROLES, "listeners", "rest.", "dedicated.mode.", "group.id", "name")
_ALIASES: Final = ("source.cluster.alias", "target.cluster.alias")


def is_mirror_file(settings: Mapping[str, str]) -> bool:
    """Whether this is a MirrorMaker 2 file, which lists clusters and names no connector."""
    return "clusters" in settings and not any(key.endswith("connector.class") for key in settings)


def plans_of(path: str, settings: Mapping[str, str]) -> list[WorkerPlan]:
    """Return a worker's settings and connectors for each flow. Raises `Failure`.

    As in Java, a flow that is not enabled still writes heartbeats.
    """
    names = list(dict.fromkeys(filter(None, map(str.strip, settings["clusters"].split(",")))))
    flows = {f"{a}->{b}.": (a, b) for a, b in permutations(names, 2)}
    scoped = (*flows, *(f"{name}." for name in names))
    top = {k: v for k, v in settings.items() if k in _ALIASES or not k.startswith(scoped)}
    for key in top:
        if "->" in key:
            raise Failure(f"{path}: {key} names a cluster that is not in `clusters`.", Exit.USAGE)
        if key.startswith(_UNUSED):
            of_cluster = key.startswith((*_ROLES, "group.id"))
            advice = " Put a cluster's alias before it." if of_cluster else ""
            note(f"{path}: {key} is not used.{advice}")
    client = connection_settings(top)
    worker = {k: v for k, v in top.items() if k.startswith(_OF_WORKERS)}
    shared = {
        k: v
        for k, v in top.items()
        if k not in (*client, *worker, "clusters") and not k.startswith(_UNUSED)
    }
    clusters = {name: client | prefixed(settings, f"{name}.") for name in names}
    for name, own in clusters.items():
        own.pop("cluster.alias", None)
        if "bootstrap.servers" not in own:
            raise Failure(f"{path}: set {name}.bootstrap.servers.", Exit.USAGE)
    plans = []
    for flow, (source, target) in flows.items():
        config = dict(zip(_ALIASES, (source, target), strict=True)) | shared
        config |= {
            f"source.cluster.{k}": v for k, v in connection_settings(clusters[source]).items()
        }
        config |= {f"source.{k}": v for k, v in clusters[source].items() if k.startswith(_ROLES)}
        defaults = {
            "group.id": f"{source}-mm2",
            "offset.storage.topic": f"mm2-offsets.{source}.internal",
            "connector.client.config.override.policy": "All",
        }
        if connectors := _connectors(f"{path} ({flow[:-1]})", config | prefixed(settings, flow)):
            exclusive = {c.config["name"]: f"{c.config['name']} from {source}" for c in connectors}
            plans.append(WorkerPlan(defaults | clusters[target] | worker, connectors, exclusive))
    if not any(
        each.config["name"] == "MirrorSourceConnector" for p in plans for each in p.connectors
    ):
        hint = f"Add {next(iter(flows), 'A->B.')}enabled=true."
        raise Failure(f"{path} enables no flow between two clusters.", Exit.USAGE, hint)
    return plans


def _connectors(place: str, config: dict[str, str]) -> list[ConnectorFile]:
    kinds = (
        []
        if config.get("enabled", "false").strip().lower() == "false"
        else ["Source", "Checkpoint"]
    )
    if config.get("emit.heartbeats.enabled", "").strip().lower() != "false":
        kinds.append("Heartbeat")
    named = (dict.fromkeys(("name", "connector.class"), f"Mirror{kind}Connector") for kind in kinds)
    return [ConnectorFile(place, config | each, None) for each in named]

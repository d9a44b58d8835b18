"""Runs Helm on the chart. It gets no kubeconfig but the test's own, so it reaches no cluster."""

import json
import os
import subprocess
from collections.abc import Mapping
from typing import Any

import yaml

from tests.interop import outside
from tests.support.paths import REPOSITORY

CHART = REPOSITORY / "packaging" / "helm" / "barnabas"
NAME = "shop-barnabas"
DOMAIN = "kafka.svc.cluster.local"
REQUIRED = {
    "image": "registry.example.com/barnabas:0.3.0",
    "clusterId": "-W28NQwvT7aR3qdl_Mw-0Q",  # looks like an option
    "adminSecret": "admin",
    "tls": {"issuer": "private-ca"},
}
EXTERNAL = {"external": {"enabled": True, "host": "kafka-{id}.example.com"}}
PARTS = {
    "console": {"enabled": True},
    "registry": {"enabled": True},
    "gateway": {"enabled": True, "replicas": 1, "origins": ["https://app.example.org"]},
    "connect": {"enabled": True},
    "backup": {
        "enabled": True,
        "location": "/backups/shop",
        "keySecret": "backup-key",
        "volumes": [{"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}}],
        "volumeMounts": [{"name": "backups", "mountPath": "/backups"}],
    },
}
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

Manifest = dict[str, Any]


def helm(
    *arguments: object, values: Mapping[str, object], kubeconfig: str = os.devnull
) -> subprocess.CompletedProcess[str]:
    """One command, with `values` over the required ones."""
    home = outside.HELM.need()
    return subprocess.run(
        [home / "bin" / "helm", *map(str, arguments), "--namespace=kafka", "--values=-"],
        input=json.dumps({**REQUIRED, **values}),
        capture_output=True,
        text=True,
        env={"KUBECONFIG": kubeconfig, "HOME": str(home), "KUBECACHEDIR": f"{kubeconfig}.cache"},
        check=False,
    )


class Release:
    """What the chart renders for the release `shop`."""

    def __init__(
        self, values: Mapping[str, object], *options: str, kubeconfig: str = os.devnull
    ) -> None:
        done = helm("template", "shop", CHART, *options, values=values, kubeconfig=kubeconfig)
        assert done.returncode == 0, done.stderr
        self.text = done.stdout
        self.manifests: list[Manifest] = [m for m in yaml.load_all(self.text, LOADER) if m]

    def all(self, *kinds: str) -> list[Manifest]:
        """The objects of these kinds."""
        return [each for each in self.manifests if each["kind"] in kinds]

    def one(self, kind: str, name: str = NAME) -> Manifest:
        """The object of this kind and name."""
        (found,) = [each for each in self.all(kind) if each["metadata"]["name"] == name]
        return found

    def files(self, workload: Manifest) -> dict[str, str]:
        """The ConfigMap that a workload's pods mount."""
        (name,) = [
            volume["configMap"]["name"]
            for volume in workload["spec"]["template"]["spec"]["volumes"]
            if volume["name"] == "config"
        ]
        return self.one("ConfigMap", name)["data"]

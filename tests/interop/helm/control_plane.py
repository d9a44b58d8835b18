"""Kubernetes' API server, its etcd and its StatefulSet controller, on the loopback interface.

By itself it has no scheduler and no kubelet, so pods are created and never run. `kubelet.py` adds them.
"""

import json
import os
import secrets
import ssl
import subprocess
from contextlib import ExitStack, closing, suppress
from http.client import HTTPSConnection
from pathlib import Path

from barnabas.host.credentials.certificates import issue, make_authority
from tests.interop import outside
from tests.interop.helm.chart import Manifest
from tests.interop.helm.pod_network import API_SERVER
from tests.support.ports import free_port
from tests.support.waiting import eventually

HOST = "127.0.0.1"


def programs() -> Path:
    """The folder with the programs of Kubernetes and etcd."""
    return outside.KUBERNETES.need() / "bin"


class ControlPlane:
    """Runs until `stack` closes. Its data and logs are in `folder`. `controllers` has more of them,
    each after a comma."""

    def __init__(self, folder: Path, stack: ExitStack, controllers: str = "") -> None:
        self._folder, self._stack, self._token = folder, stack, secrets.token_hex()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.port, self.kubeconfig = free_port(), str(folder / "kubeconfig")
        self.authority = folder / "ca.crt"
        self._write_credentials()
        etcd, peers = (f"http://{HOST}:{free_port()}" for _ in range(2))
        self.start(
            f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd} "
            f"--listen-peer-urls={peers} --initial-advertise-peer-urls={peers} "
            f"--initial-cluster=default={peers}"
        )
        self.start(
            f"kube-apiserver --etcd-servers={etcd} --bind-address={HOST} --secure-port={self.port} "
            f"--advertise-address={HOST} --endpoint-reconciler-type=none --authorization-mode=RBAC "
            "--tls-cert-file=tls.crt --tls-private-key-file=tls.key --token-auth-file=tokens "
            "--service-account-key-file=tls.crt --service-account-signing-key-file=tls.key "
            f"--service-account-issuer=https://{HOST} --service-cluster-ip-range=10.96.0.0/24"
        )
        eventually(self._is_ready)
        self.start(
            "kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false "
            f"--root-ca-file=ca.crt --controllers=statefulset,serviceaccount{controllers}"
        )

    def request(self, path: str, body: Manifest | None = None) -> Manifest:
        """GET, or POST with a body, as the administrator."""
        status, text = self._send(path, body)
        assert status < 300, text
        return json.loads(text)

    def _send(self, path: str, body: Manifest | None = None) -> tuple[int, bytes]:
        context = ssl.create_default_context(cafile=self.authority)
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with closing(HTTPSConnection(HOST, self.port, context=context, timeout=60)) as connection:
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def _is_ready(self) -> bool:
        for name, process in self._processes.items():
            assert process.poll() is None, (self._folder / f"{name}.log").read_text()[-2000:]
        with suppress(OSError):
            return self._send("/readyz")[0] == 200
        return False

    def start(self, command: str) -> None:
        """Run one of Kubernetes' programs, or one with an absolute path."""
        name, *options = command.split()
        with (self._folder / f"{Path(name).name}.log").open("w") as log:
            process = subprocess.Popen(
                [programs() / name, *options],
                cwd=self._folder,
                env={"PATH": os.environ["PATH"]},
                stdout=log,
                stderr=log,
            )
        self._processes[Path(name).name] = self._stack.enter_context(process)
        self._stack.callback(process.kill)

    def _write_credentials(self) -> None:
        authority = make_authority("kubernetes")
        server = issue(authority, "kube-apiserver", [HOST, API_SERVER])
        cluster = {"server": f"https://{HOST}:{self.port}", "certificate-authority": "ca.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        for name, text in {
            "ca.crt": authority.certificate,
            "tls.crt": server.certificate,
            "tls.key": server.key,
            "tokens": f"{self._token},admin,admin,system:masters\n",
            "kubeconfig": json.dumps(config),
        }.items():
            (self._folder / name).write_text(text)

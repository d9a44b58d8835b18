"""Runs a release's pods as processes, from their rendered commands, variables, files and probes.

Only places change: mounts become folders, and each port of a pod becomes one of the loopback
interface. A host name must be one that a rendered Service gives and the rendered certificate has.
"""

import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from barnabas.host.credentials.certificates import issue, make_authority
from tests.interop.helm.chart import DOMAIN, Manifest, Release
from tests.support.waiting import PATIENCE_S, eventually

HOST = "127.0.0.1"
PASSWORD = "a\"b\\c'd;e=f:g #h,$(HOME)%{zone}%41@/ü"
_NAME = r"[a-z0-9.-]+\.(?:cluster\.local|example\.com)"


class Pods:
    """All pods of a release, none of them started. A context manager."""

    def __init__(self, release: Release, root: Path) -> None:
        self.release, self.root, self.stack = release, root, ExitStack()
        self._certificate = release.one("Certificate")["spec"]
        authority = make_authority("private CA")
        own = issue(authority, self._certificate["commonName"], [HOST])
        self.ca_file = root / "ca.crt"
        self.ca_file.write_text(authority.certificate)
        self.secrets = {
            "admin": {"password": f"{PASSWORD}\n"},
            "backup-key": {"key": "sixteen bytes or more"},
            self._certificate["secretName"]: {
                "ca.crt": authority.certificate,
                "tls-combined.pem": own.key + own.certificate,
            },
        }
        self.by_name = {
            pod.name: pod
            for workload in release.all("StatefulSet", "Deployment")
            for number in range(workload["spec"]["replicas"])
            for pod in [Pod(self, workload, number)]
        }
        self._addresses = dict(self._served())

    def __enter__(self) -> Pods:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self.stack.close()
        for pod in self.by_name.values() if error else ():
            error.add_note(f"--- {pod.name}\n{pod.log()[-3000:]}")

    def reserve_port(self) -> int:
        """A port that stays bound, so that nobody else gets it. A server can still listen on it."""
        holder = self.stack.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return holder.getsockname()[1]

    def _served(self) -> Iterator[tuple[tuple[str, int], int]]:
        """Each host name and port that a Service gives, and the port that it leads to."""
        for service in self.release.all("Service"):
            name, spec = service["metadata"]["name"], service["spec"]
            for pod in self.by_name.values():
                if not spec["selector"].items() <= pod.labels.items():
                    continue
                host = f"{name}.{DOMAIN}"
                if spec.get("type") == "LoadBalancer":
                    host = f"kafka-{pod.number}.example.com"
                elif pod.workload["spec"].get("serviceName") == name:
                    assert spec["publishNotReadyAddresses"]
                    host = f"{pod.name}.{host}"
                for port in spec["ports"]:
                    yield (host, port["port"]), pod.port(port["targetPort"])

    def address(self, host: str, port: int) -> str:
        """Where a client of this name and port arrives."""
        assert {host, f"*.{host.partition('.')[2]}"} & {*self._certificate["dnsNames"]}, host
        return f"{HOST}:{self._addresses[host, port]}"


class Pod:
    """One pod with one container. Its volumes outlive a restart, but for the empty ones."""

    def __init__(self, pods: Pods, workload: Manifest, number: int) -> None:
        self._pods, self.workload, self.number = pods, workload, number
        self.name = f"{workload['metadata']['name']}-{number}"
        template = workload["spec"]["template"]
        self.labels = {
            **template["metadata"]["labels"],
            "statefulset.kubernetes.io/pod-name": self.name,
        }
        self._spec = template["spec"]
        (self._container,) = self._spec["containers"]
        self._ports = {p["containerPort"]: pods.reserve_port() for p in self._container["ports"]}
        self.root = pods.root / self.name
        self.root.mkdir()
        self._log = self.root / "log"
        self._log.touch()
        self._process: subprocess.Popen[bytes] | None = None

    def port(self, name: str) -> int:
        """The loopback port of one of the container's ports."""
        (found,) = [each for each in self._container["ports"] if each["name"] == name]
        return self._ports[found["containerPort"]]

    def log(self) -> str:
        """What its containers and hooks have printed."""
        return self._log.read_text()

    def _here(self, text: str) -> str:
        """`text` with this machine's paths, names and ports."""
        pods, ports = self._pods, self._ports
        mounts = {m["mountPath"]: self.root / m["name"] for m in self._container["volumeMounts"]}
        text = re.sub(
            r"(://|=)(?:0\.0\.0\.0|127\.0\.0\.1)?:(\d+)",
            lambda found: f"{found[1]}{HOST}:{ports[int(found[2])]}",
            text.replace("--host=0.0.0.0", f"--host={HOST}"),
        )
        text = re.sub(r"(?<=--port=)\d+", lambda found: str(ports[int(found[0])]), text)
        text = re.sub(rf"({_NAME}):(\d+)", lambda m: pods.address(m[1], int(m[2])), text)
        text = re.sub(_NAME, lambda m: pods.address(m[0], next(iter(ports))).split(":")[0], text)
        return re.sub("|".join(mounts), lambda found: str(mounts[found[0]]), text)

    def _mount(self) -> None:
        for claim in self.workload["spec"].get("volumeClaimTemplates", ()):
            (self.root / claim["metadata"]["name"] / "lost+found").mkdir(
                parents=True, exist_ok=True
            )
        for volume in self._spec["volumes"]:
            folder, files = self.root / volume["name"], {}
            folder.mkdir(exist_ok=True)
            if "configMap" in volume:
                files = self._pods.release.files(self.workload)
                files = {name: self._here(text) for name, text in files.items()}
            elif "secret" in volume:
                secret = self._pods.secrets[volume["secret"]["secretName"]]
                files = {item["path"]: secret[item["key"]] for item in volume["secret"]["items"]}
            elif "emptyDir" in volume:
                for each in folder.iterdir():
                    each.unlink()
            for name, text in files.items():
                (folder / name).write_text(text, encoding="utf-8")

    def _spawn(self, container: Manifest, words: list[str]) -> subprocess.Popen[bytes]:
        fields = {f"metadata.labels['{name}']": value for name, value in self.labels.items()}
        fields["metadata.name"] = self.name
        variables = {
            each["name"]: self._here(each["value"])
            if "value" in each
            else fields.get(each["valueFrom"]["fieldRef"]["fieldPath"], "")
            for each in container["env"]
        }
        words = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], each) for each in words]
        with self._log.open("ab") as log:
            process = subprocess.Popen(
                [self._here(each) for each in words],
                env={"PATH": os.path.dirname(sys.executable), **variables},
                cwd=self._here(container["workingDir"]),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._pods.stack.callback(process.wait)
        self._pods.stack.callback(process.kill)
        return process

    def initialize(self) -> bool:
        """Mount the volumes and run the init containers; whether they succeed."""
        self._mount()
        return all(
            self._spawn(each, each["command"] + each["args"]).wait(PATIENCE_S) == 0
            for each in self._spec.get("initContainers", ())
        )

    def start(self) -> None:
        """Start the pod, and do not wait for it."""
        assert self.initialize()
        container = self._container
        self._process = self._spawn(container, container["command"] + container["args"])

    def execute(self, *words: str) -> None:
        """As `kubectl exec`. The command must succeed."""
        assert self._spawn(self._container, list(words)).wait(PATIENCE_S) == 0

    def pre_stop(self) -> subprocess.Popen[bytes]:
        """Start the hook that runs before the signal."""
        hook = self._container["lifecycle"]["preStop"]["exec"]["command"]
        return self._spawn(self._container, hook)

    def terminate(self) -> int:
        """Send SIGTERM; the exit code."""
        assert self._process is not None
        self._process.terminate()
        return self._process.wait(PATIENCE_S)

    def get(self, port: str, path: str) -> tuple[int, str]:
        """The status and the body of a page; status 0 if there is no response."""
        with closing(HTTPConnection(HOST, self.port(port), timeout=PATIENCE_S)) as connection:
            try:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.status, response.read().decode()
            except OSError, HTTPException:
                return 0, ""

    def passes(self, name: str) -> bool:
        """The result of one of the container's probes."""
        probe = self._container[name]
        if "httpGet" in probe:
            return self.get(probe["httpGet"]["port"], probe["httpGet"]["path"])[0] == 200
        with socket.socket() as client:
            return client.connect_ex((HOST, self.port(probe["tcpSocket"]["port"]))) == 0

    def wait_for(self, holds: Callable[[], object], what: str) -> None:
        """Wait until `holds` is true. The container must keep running."""

        def done() -> object:
            assert self._process is not None
            assert self._process.poll() is None, f"{self.name} has ended"
            return holds()

        eventually(done, f"{what} of {self.name}")

    def wait_until(self, probe: str = "readinessProbe") -> None:
        """Wait until a probe passes."""
        self.wait_for(lambda: self.passes(probe), probe)

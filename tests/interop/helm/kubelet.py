"""Runs the chart's pods under a real kubelet and containerd: `python -m … FOLDER`, inside `ISOLATE`.

FOLDER has `images.tar`. A kubelet takes the machine for its own, so this one gets namespaces, a
read-only /proc/sys and no cgroups, as a kubelet without root does. Its network has only loopback.
"""

import base64
import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from barnabas.host.credentials.certificates import issue, make_authority
from tests.interop.containers.engine import IMAGE
from tests.interop.helm import pod_network
from tests.interop.helm.chart import CHART, DOMAIN, NAME, helm
from tests.interop.helm.control_plane import ControlPlane, programs
from tests.support.waiting import PATIENCE_S, eventually

ISOLATE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
PAUSE = "localhost/pause:latest"
NODE = "machine"
NAMESPACE = "/api/v1/namespaces/kafka"
PASSWORD = "only-for-this-test"
_CONTROLLERS = ",deployment,replicaset,nodelifecycle,persistentvolume-binder,root-ca-cert-publisher"
#: A kubelet sets these for the whole machine. This one gets files in their place.
_TUNABLES = (
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)
_SMALL = {"resources": {"requests": {"cpu": "10m", "memory": "64Mi"}}}
VALUES = {
    "image": IMAGE,
    "imagePullPolicy": "Never",
    "tls": {"secret": "own", "subject": "CN=kafka"},
    "spread": {"zones": False, "machines": False},
    "storage": {"size": "1Gi"},
    "node": _SMALL,
    "console": {"enabled": True, **_SMALL},
    "registry": {"enabled": True, "replicas": 1, **_SMALL},
    "connect": {"enabled": True, "replicas": 1, **_SMALL},
}
_CONTAINERD = """version = 2
root = "{folder}/containerd"
[plugins."io.containerd.internal.v1.opt"]
path = "{folder}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{folder}/cni"
conf_dir = "{folder}/cni"
"""


def _isolate(folder: Path) -> None:
    assert os.getpid() == 1, "this must run in namespaces of its own"
    (folder / "resolv.conf").write_text(f"nameserver {pod_network.DNS}\n")
    for each in _TUNABLES:
        (folder / Path(each).name).write_text(Path("/proc/sys", each).read_text())
    (folder / "lib").mkdir()
    (folder / "logs").mkdir()
    for words in (
        "-t tmpfs tmpfs /run",
        f"--bind {folder}/lib /var/lib",
        f"--bind {folder}/logs /var/log",
        f"--bind {folder}/resolv.conf /etc/resolv.conf",
        "--bind -o ro /proc/sys /proc/sys",
        *(f"--bind {folder}/{Path(each).name} /proc/sys/{each}" for each in _TUNABLES),
    ):
        subprocess.run(["mount", *words.split()], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def _start_node(folder: Path, plane: ControlPlane) -> None:
    cni = folder / "cni"
    cni.mkdir()
    (cni / "loopback").symlink_to("/usr/lib/cni/loopback")
    (cni / "relay").write_text(f"#!/bin/sh\nexec {sys.executable} -I {pod_network.__file__} /run\n")
    (cni / "relay").chmod(0o755)
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "relay"}]}
    (cni / "pods.conflist").write_text(json.dumps(network))
    (folder / "containerd.toml").write_text(_CONTAINERD.format(folder=folder, pause=PAUSE))
    plane.start(f"{shutil.which('containerd')} --config=containerd.toml")
    eventually(Path("/run/containerd/containerd.sock").exists)
    subprocess.run(["ctr", "-n=k8s.io", "images", "import", folder / "images.tar"], check=True)
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "featureGates": {"KubeletInUserNamespace": True},
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "failSwapOn": False,
        "makeIPTablesUtilChains": False,
        "localStorageCapacityIsolation": False,
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"memory.available": "1Mi"},
        "clusterDNS": [pod_network.DNS],
        "clusterDomain": "cluster.local",
    }
    (folder / "kubelet.json").write_text(json.dumps(config))
    plane.start("kube-scheduler --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false")
    # A kubelet exits if the API server is slow at its start, and expects to be started again.
    (folder / "kubelet.sh").write_text(
        f"until {programs()}/kubelet --config=kubelet.json --kubeconfig=kubeconfig "
        f"--hostname-override={NODE} --node-ip={pod_network.API_SERVER}; do sleep 5; done "
        "> kubelet.log 2>&1"
    )
    plane.start("/bin/sh kubelet.sh")


def _provide(folder: Path, plane: ControlPlane) -> None:
    """What the manual asks for before the install: a namespace, two Secrets, and volumes."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    plane.request("/api/v1/namespaces", {"metadata": {"name": "kafka", "labels": labels}})
    authority = make_authority("private CA")
    own = issue(authority, "kafka", [f"*.{NAME}.{DOMAIN}", f"*.{DOMAIN}"])
    (folder / "kafka-ca.crt").write_text(authority.certificate)
    for name, texts in {
        "admin": {"password": PASSWORD},
        "own": {"ca.crt": authority.certificate, "tls-combined.pem": own.key + own.certificate},
    }.items():
        data = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
        plane.request(f"{NAMESPACE}/secrets", {"metadata": {"name": name}, "data": data})
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}
    for name in ("a", "b", "c"):
        (folder / f"volume-{name}").mkdir()
        volume = {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(folder / f"volume-{name}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        }
        plane.request("/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": volume})


def _run(*words: object, stdin: str = "") -> str:
    done = subprocess.run(
        [*map(str, words)],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def _install_and_upgrade(folder: Path, plane: ControlPlane) -> None:
    def pods() -> list[dict]:
        return plane.request(f"{NAMESPACE}/pods")["items"]

    def ready() -> dict[str, str]:
        return {
            pod["metadata"]["name"]: pod["metadata"]["uid"]
            for pod in pods()
            if any(each["ready"] for each in pod["status"].get("containerStatuses", ()))
        }

    def wait(look) -> None:
        eventually(
            look, lambda: json.dumps([each["status"] for each in pods()]), seconds=900, pause=2
        )

    def release(verb: str, **values: object) -> None:
        done = helm(verb, "shop", CHART, values=VALUES | values, kubeconfig=plane.kubeconfig)
        assert done.returncode == 0, done.stderr

    ca_file = folder / "kafka-ca.crt"
    kcat = ["kcat", "-b", f"{NAME}-0.{NAME}.{DOMAIN}:9092", "-t", "ledger", "-m", "60"]
    kcat += ["-Xsecurity.protocol=SASL_SSL", "-Xsasl.mechanism=PLAIN", "-Xsasl.username=admin"]
    kcat += [f"-Xsasl.password={PASSWORD}", f"-Xssl.ca.location={ca_file}"]
    curl = ["curl", "-fsS", "--noproxy", "*", "--cacert", ca_file, "-u", f"admin:{PASSWORD}"]

    release("install")
    wait(lambda: len(ready()) == 6)
    print("all pods are ready", flush=True)
    _run(*kcat, "-P", stdin="before\n")
    for part, path in (
        ("console", "8080/"),
        ("registry", "8081/subjects"),
        ("connect", "8083/connectors"),
    ):
        eventually(
            lambda url=f"https://{NAME}-{part}.{DOMAIN}:{path}": _run(*curl, url),
            ignoring=AssertionError,
            pause=2,
        )
    assert len(plane.request(f"{NAMESPACE}/configmaps/{NAME}-volumes")["data"]) == 3

    former = {uid for name, uid in ready().items() if name[:-2] == NAME}
    release("upgrade", config={"log.retention.hours": 72})

    def is_updated() -> bool:
        now = {uid for name, uid in ready().items() if name[:-2] == NAME}
        return len(now) == 3 and not now & former

    wait(is_updated)
    _run(*kcat, "-P", stdin="after\n")
    assert _run(*kcat, "-C", "-e") == "before\nafter\n"
    print("all nodes were replaced, and have their records", flush=True)


def main(folder: Path) -> None:
    """The end of this process, the first of its namespace, ends all others."""
    _isolate(folder)
    with ExitStack() as stack:
        plane = ControlPlane(folder, stack, _CONTROLLERS)
        pod_network.connect_namespace([], "/run", pod_network.API_SERVER, plane.port)
        _start_node(folder, plane)
        _provide(folder, plane)
        _install_and_upgrade(folder, plane)


if __name__ == "__main__":
    main(Path(sys.argv[1]))

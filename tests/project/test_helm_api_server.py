"""The chart on a real API server, in a namespace that admits only restricted pods."""

import runpy
from contextlib import ExitStack

import pytest

from tests.interop.helm.chart import CHART, EXTERNAL, NAME, PARTS, helm
from tests.interop.helm.control_plane import HOST, ControlPlane
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.release]
NAMESPACE = "/api/v1/namespaces/kafka"
VALUES = {**PARTS, **EXTERNAL, "tls": {"secret": "own", "subject": "CN=kafka"}}


@pytest.fixture
def plane(tmp_path):
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    with ExitStack() as stack:
        running = ControlPlane(tmp_path, stack)
        running.request("/api/v1/namespaces", {"metadata": {"name": "kafka", "labels": labels}})
        yield running


@pytest.fixture
def is_first_volume(plane, tmp_path, monkeypatch):
    """Runs launch.py's check of a volume, with a pod's variables and service account."""
    check = runpy.run_path(str(CHART / "files" / "launch.py"))["is_first_volume"]
    check.__globals__.update(FIRST_VOLUMES=plane.authority.parent, META=tmp_path / "meta")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", HOST)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(plane.port))

    def run(pod, volume):
        variables = {each["name"]: each.get("value") for each in pod["containers"][0]["env"]}
        monkeypatch.setenv("VOLUMES_PATH", variables["VOLUMES_PATH"])
        path = f"{NAMESPACE}/serviceaccounts/{pod['serviceAccountName']}/token"
        (tmp_path / "token").write_text(plane.request(path, {"spec": {}})["status"]["token"])
        (tmp_path / "meta").write_text(f"node.id=0\ncluster.id=-a_b\ndirectory.id={volume}\n")
        return check()

    return run


def test_install_upgrade_and_scale_are_accepted(plane, is_first_volume):
    def complaints(verb, **values):
        done = helm(verb, "shop", CHART, values=VALUES | values, kubeconfig=plane.kubeconfig)
        assert bool(done.returncode) == bool(done.stderr), done.stderr
        return done.stderr

    def objects(kind):
        items = plane.request(f"{NAMESPACE}/{kind}")["items"]
        return {each["metadata"]["name"]: each for each in items}

    def template():
        path = f"/apis/apps/v1/namespaces/kafka/statefulsets/{NAME}"
        return plane.request(path)["spec"]["template"]

    def wait_for_nodes(count):
        wanted = {f"{NAME}-{number}" for number in range(count)}
        eventually(lambda: {n for n in objects("pods") if n[:-2] == NAME} == wanted, str(wanted))

    assert complaints("install") == ""
    wait_for_nodes(3)
    first, pod = template(), objects("pods")[f"{NAME}-0"]["spec"]
    assert is_first_volume(pod, "first")

    assert complaints("upgrade", replicas=5) == ""
    wait_for_nodes(5)
    assert "barnabas cluster decommission 4" in complaints("upgrade", replicas=4)
    assert "voters cannot change" in complaints("upgrade", replicas=5, voters=5)
    assert complaints("upgrade", decommissioned=[3, 4]) == ""
    wait_for_nodes(3)
    assert f"data-{NAME}-4" in objects("persistentvolumeclaims")
    assert template() == first, "scaling would restart the nodes"

    image = "registry.example.com/barnabas:next"
    assert complaints("upgrade", image=image, config={"num.partitions": 6}) == ""
    assert template()["spec"]["containers"][0]["image"] == image
    assert not is_first_volume(pod, "replacement"), "an upgrade has erased the first volumes"
    assert is_first_volume(pod, "first")

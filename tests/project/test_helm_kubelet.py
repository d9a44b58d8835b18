"""The chart's pods under a real kubelet, from the real Dockerfile."""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.interop import outside
from tests.interop.containers.engine import IMAGE, built_image
from tests.interop.helm import kubelet
from tests.interop.helm.control_plane import programs
from tests.support.paths import REPOSITORY

pytestmark = [pytest.mark.interop, pytest.mark.release, pytest.mark.usefixtures("kcat")]


def test_the_pods_become_ready_and_keep_their_records_through_an_upgrade():
    with (
        built_image(on_debian=False) as podman,
        tempfile.TemporaryDirectory(dir="/var/tmp") as name,
    ):
        for each in (outside.CONTAINERD, outside.CNI, outside.HELM):
            each.need()
        programs()
        folder = Path(name)
        (folder / "Dockerfile").write_text(f'FROM {IMAGE}\nENTRYPOINT ["sleep", "infinity"]\n')
        podman("build", "--pull-never", "--format=docker", "-t", kubelet.PAUSE, folder)
        podman("save", "--multi-image-archive", "-o", folder / "images.tar", IMAGE, kubelet.PAUSE)
        command = [*kubelet.ISOLATE, sys.executable, "-m", kubelet.__name__, folder]
        done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
        # The pods have ended with their namespace. Their cgroups would delay the next kubelet.
        for task in folder.glob("containerd/io.containerd.runtime.v2.task/k8s.io/*"):
            for cgroup in list(Path("/sys/fs/cgroup").rglob(task.name)):
                cgroup.rmdir()
        logs = [folder / "kubelet.log", *folder.glob("logs/pods/*/*/*.log")]
        tails = (f"--- {each}\n{each.read_text()[-1500:]}" for each in logs if each.exists())
        assert done.returncode == 0, "\n".join([done.stdout, done.stderr, *tails])

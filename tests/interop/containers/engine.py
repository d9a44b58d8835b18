"""Builds the Dockerfile with podman, and runs containers in a network that has only loopback.

The containers of a test share that network. 127.0.0.2 stands for the address at which published
ports and other containers arrive: a server on localhost alone does not answer there.
"""

import itertools
import os
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.interop import outside
from tests.interop.containers import bases
from tests.interop.installs import absent, one_at_a_time
from tests.support import cleanup
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, eventually

IMAGE = "localhost/barnabas:latest"
OUTSIDE = "127.0.0.2"
_FULL, _SLIM = (f"docker.io/library/python:3.14{kind}" for kind in ("", "-slim"))
_BUILD_S = 1800


class Podman:
    """An engine whose images, containers and volumes are all in `folder`.

    With `enter`, the command of a `Network`, the engine itself runs in those namespaces.
    """

    def __init__(self, folder: Path, enter: Sequence[str] = ()) -> None:
        self.folder = folder
        places = {"root": "storage", "runroot": "run", "tmpdir": "tmp"}
        self.command = [*enter, "podman"]
        self.command += [f"--{flag}={folder / to}" for flag, to in places.items()]
        self.command += ["--runtime=runc", "--cgroup-manager=cgroupfs", "--events-backend=none"]

    def attempt(self, *words, stdin=None, timeout=PATIENCE_S) -> subprocess.CompletedProcess[str]:
        """`stdout` of the result has both streams."""
        return subprocess.run(
            [*self.command, *map(str, words)],
            input=stdin or "",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
            check=False,
        )

    def __call__(self, *words, **options) -> str:
        done = self.attempt(*words, **options)
        assert done.returncode == 0, f"{words}: {done.stdout[-4000:]}"
        return done.stdout

    def build(self, *, on_debian: bool) -> None:
        """The real Dockerfile. Only Debian's base has a compiler for the kernels."""
        root = self.folder / "base"
        (bases.debian_base if on_debian else bases.copied_base)(root)
        subprocess.run(["tar", "-cf", f"{root}.tar", "-C", root, "."], check=True)
        variables = {
            "PATH": "/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin",
            "PIP_CERT": f"/{bases.CERTIFICATES}",
            **{name: os.environ[name] for name in ("PIP_INDEX_URL",) if name in os.environ},
        }
        if not on_debian:
            variables["PIP_COMPILE"] = "0"  # most of the extras' modules are never imported here
        changes = (f"--change=ENV {name}={value}" for name, value in variables.items())
        self("import", *changes, f"{root}.tar", _SLIM, timeout=_BUILD_S)
        shutil.rmtree(root)
        Path(f"{root}.tar").unlink()
        build = ["build", "--isolation=chroot", "--network=host", "--pull-never", "--layers=false"]
        build += ["--format=docker"]  # OCI's format has no health check
        if on_debian:
            root.mkdir()
            install = "apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev"
            (root / "Dockerfile").write_text(f"FROM {_SLIM}\nRUN {install}\n")
            self(*build, "-t", _FULL, root, timeout=_BUILD_S)
        else:
            self("tag", _SLIM, _FULL)
            build.append("--build-arg=KERNELS=plain")
        self(*build, "-t", IMAGE, REPOSITORY, timeout=_BUILD_S)

    @one_at_a_time("image")
    def build_once(self, archive: Path) -> None:
        """The build on Debian takes minutes, so the workers of a run share it through `archive`."""
        if archive.exists():
            self("load", "--input", archive, timeout=_BUILD_S)
        else:
            self.build(on_debian=True)
            self("save", "--output", archive, IMAGE, timeout=_BUILD_S)


@contextmanager
def built_image(*, on_debian: bool) -> Iterator[Podman]:
    """An engine that has the image."""
    if os.geteuid() != 0:
        absent("the right to run containers (root)")
    outside.PODMAN.need()
    outside.IP.need()
    # podman takes only short paths, which pytest's are not.
    with tempfile.TemporaryDirectory(prefix="podman-", dir="/var/tmp") as folder:
        podman = Podman(Path(folder))
        try:
            if on_debian and (run_folder := os.environ.get(cleanup.VARIABLE)):
                podman.build_once(Path(run_folder, "image.tar"))
            else:
                podman.build(on_debian=on_debian)
            yield podman
        finally:
            podman.attempt("rm", "--all", "--force", "--time=0")
            subprocess.run(["umount", "-q", f"{folder}/storage/overlay"], check=False)


class Network:
    """Namespaces with loopback alone and a hosts file of their own, until `stack` closes."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._hosts_file, self._stack = folder / "hosts", stack
        self.name_hosts({})
        script = (
            f"ip link set lo up && mount --bind {shlex.quote(str(self._hosts_file))} /etc/hosts"
        )
        holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-c", f"{script} && echo up && exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        stack.enter_context(holder)
        assert holder.stdout.readline() == b"up\n"
        self.path = f"/proc/{holder.pid}/ns/net"
        self.enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount"]

    def name_hosts(self, hosts: Mapping[str, str]) -> None:
        """The address of each name, for programs and for containers that start later."""
        self.hosts = dict(hosts)
        lines = (f"{to} {name}\n" for name, to in {"localhost": "127.0.0.1", **hosts}.items())
        self._hosts_file.write_text("".join(lines))

    def attempt(self, *words, stdin="") -> subprocess.CompletedProcess[str]:
        """Run a program of this machine there."""
        command = [*self.enter, *map(str, words)]
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )

    def __call__(self, *words, stdin="") -> str:
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"{words}: {done.stderr[-2000:]}"
        return done.stdout

    def serve(self, *words, log: Path) -> None:
        """Run a server there, as long as the network exists."""
        with log.open("w") as file:
            process = subprocess.Popen([*self.enter, *map(str, words)], stdout=file, stderr=file)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)


class Container:
    """A started container of a service in Compose's form."""

    _numbers = itertools.count()

    def __init__(self, podman: Podman, network: Network, service: Mapping) -> None:
        self._podman, self.name = podman, f"barnabas-{os.getpid()}-{next(self._numbers)}"
        self._check = service.get("healthcheck", {}).get("test")
        options = [f"--name={self.name}", f"--network=ns:{network.path}", "--pull=never"]
        options += ["--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096", "--http-proxy=false"]
        options += [f"--add-host={name}:{to}" for name, to in network.hosts.items()]
        options += [f"--env={name}={to}" for name, to in service.get("environment", {}).items()]
        options += [f"--volume={each}" for each in service.get("volumes", ())]
        for name in ("user", "hostname", "entrypoint"):
            options += [f"--{name}={service[name]}"] if name in service else []
        command = service.get("command", ())
        words = shlex.split(command) if isinstance(command, str) else command
        podman("run", "--detach", *options, IMAGE, *words)

    def __call__(self, *words, stdin=None) -> str:
        return self._podman("exec", "--interactive", self.name, *words, stdin=stdin)

    def control(self, *words) -> str:
        """A command of podman that takes this container, such as `stop`."""
        return self._podman(*words, self.name).strip()

    @property
    def log(self) -> str:
        return self.control("logs")

    @property
    def is_healthy(self) -> bool:
        """By the image's check, and by the service's if it has one."""
        if self._podman.attempt("healthcheck", "run", self.name).returncode:
            assert self.control("inspect", "--format={{.State.Running}}") == "true", self.log
            return False
        if self._check is None:
            return True
        kind, *words = ["CMD-SHELL", self._check] if isinstance(self._check, str) else self._check
        words = words if kind == "CMD" else ["sh", "-c", *words]
        return self._podman.attempt("exec", self.name, *words).returncode == 0

    def healthy(self) -> Container:
        """Wait until it is."""
        # Each call of podman costs as much as a node's start, so most of the wait is inside.
        wait = "until grep -qs -e : -e none /dev/shm/barnabas-health; do sleep 0.1; done"
        self._podman.attempt("exec", self.name, "timeout", PATIENCE_S // 2, "sh", "-c", wait)
        eventually(lambda: self.is_healthy, lambda: self.log)
        return self

    def exit_code(self) -> int:
        """Wait until it has ended."""
        return int(self.control("wait"))

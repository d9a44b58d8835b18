"""Stand-ins for `python:3.14` and `python:3.14-slim`, since tests reach no registry of images."""

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.interop import outside
from tests.interop.installs import absent

CERTIFICATES = "etc/ssl/certs/ca-certificates.crt"
#: Of Debian's smallest system.
_PROGRAMS = """sh bash awk cat chmod chown cp date echo env grep groupadd head hostname id ln ls mkdir
mv rm sed seq sleep stat tail timeout touch tr uname useradd"""
#: The Debian packages that the Dockerfile may install, and their programs.
_PACKAGES = {
    "curl": "curl",
    "net-tools": "netstat",
    "netcat-openbsd": "nc",
    "procps": "ps",
    "wget": "wget",
}
#: Wheels expect these of every Linux.
_LIBRARIES = (
    "libstdc++.so.6",
    "libgcc_s.so.1",
    "libm.so.6",
    "libdl.so.2",
    "librt.so.1",
    "libpthread.so.0",
    "libz.so.1",
)
_APT_GET = """#!/bin/sh
set -e
[ "$1" = install ] || exit 0
shift
for each; do case $each in -*) ;; *) cp /var/cache/stand-in/"$each"/* /usr/bin ;; esac; done
"""


def copied_base(root: Path) -> None:
    """This Python and a few of this machine's programs, in seconds. It has no C compiler, and its
    `apt-get` knows only `_PACKAGES`."""
    for folder in (
        "usr/bin",
        "usr/lib",
        "usr/lib64",
        "usr/local/bin",
        "etc/ssl/certs",
        "var/tmp",
        "tmp",
        "root",
    ):
        (root / folder).mkdir(parents=True)
    for name in ("bin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    for name in ("tmp", "var/tmp"):
        (root / name).chmod(0o1777)
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/bash\n")
    (root / "etc/group").write_text("root:x:0:\n")
    shutil.copy(f"/{CERTIFICATES}", root / CERTIFICATES)
    places = dict.fromkeys(_PROGRAMS.split(), "usr/bin")
    places |= {name: f"var/cache/stand-in/{package}" for package, name in _PACKAGES.items()}
    programs = {name: shutil.which(name) or absent(name) for name in places}
    for name, place in places.items():
        (root / place).mkdir(parents=True, exist_ok=True)
        shutil.copy(programs[name], root / place / name)
    (root / "usr/bin/apt-get").write_text(_APT_GET)
    (root / "usr/bin/apt-get").chmod(0o755)
    _copy_libraries(root, [*programs.values(), *_copy_python(root / "usr/local")])


def _copy_python(prefix: Path) -> list[Path]:
    """Like the published base, it has no bytecode. Returns its binaries."""
    library, program = Path(sysconfig.get_path("stdlib")), Path(sys.executable).resolve()
    left_out = shutil.ignore_patterns(
        "site-packages", "test", "__pycache__", "*.a", "idlelib", "*tkinter*"
    )
    shutil.copytree(library, prefix / "lib" / library.name, ignore=left_out)
    shutil.copy(program, prefix / "bin" / library.name)
    for name in ("python", "python3"):
        (prefix / "bin" / name).symlink_to(library.name)
    return [
        program,
        *(each for each in library.glob("lib-dynload/*.so") if "tkinter" not in each.name),
    ]


def _copy_libraries(root: Path, binaries: list) -> None:
    known = subprocess.check_output(["ldconfig", "-p"], text=True)
    common = [re.search(rf"\t{re.escape(name)} .*=> (\S+)", known)[1] for name in _LIBRARIES]
    listed = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False).stdout
    for path in {*common, *re.findall(r"(/\S+) \(0x", listed)}:
        if path.startswith(("/lib", "/usr/lib")):
            targets = [root / path[1:]]
        else:  # Python's own; it finds them beside itself, or else on the default path
            targets = [root / each / Path(path).name for each in ("usr/local/lib", "usr/lib")]
        for target in targets:
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, target)


def debian_base(root: Path) -> None:
    """Debian's smallest system, as in the published base, with conda-forge's Python 3.14."""
    outside.DEBOOTSTRAP.need()
    outside.MICROMAMBA.need()
    quiet = {"check": True, "stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
    subprocess.run(["debootstrap", "--variant=minbase", "bookworm", root], **quiet)
    shutil.rmtree(root / "usr/local")
    create = ["micromamba", "create", "-q", "-y", "--always-copy", "--no-pyc", "-c", "conda-forge"]
    subprocess.run(
        [*create, "-p", root / "usr/local", "--relocate-prefix=/usr/local", "python=3.14"], **quiet
    )
    (root / CERTIFICATES).parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(f"/{CERTIFICATES}", root / CERTIFICATES)

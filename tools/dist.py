"""`make dist`: builds the source archive and two wheels, and tries each in a clean environment.

The wheels are built from the archive, so a file that the archive lacks is noticed. dist/ is removed
first and written last, so it only ever holds files of one run that passed every check.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from packaging.metadata import Metadata

REPOSITORY = Path(__file__).resolve().parent.parent
BUILD = (sys.executable, "-m", "build", "--no-isolation")
TIMEOUT_S = 1800


class DistError(Exception):
    """A step failed. The message says which, and why."""


def run(*command: str | Path, cwd: Path, **variables: str) -> str:
    """The output of a command that sees none of the caller's settings or cached builds."""
    hidden = ("PYTHONPATH", "PYTHONHOME", "BARNABAS_", "HATCH_")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(hidden)}
    with tempfile.TemporaryDirectory() as cache:
        done = subprocess.run(
            command,
            cwd=cwd,
            env=environment | {"XDG_CACHE_HOME": cache} | variables,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=TIMEOUT_S,
        )
    if done.returncode:
        output = (done.stdout + done.stderr)[-5000:]
        raise DistError(f"{' '.join(map(str, command))} failed:\n{output}")
    return done.stdout


def build_archive(target: Path) -> Path:
    """Build the source archive into the new folder `target`."""
    target.mkdir()
    address = os.environ.get("BARNABAS_REPOSITORY", "")
    run(*BUILD, "--sdist", "--outdir", target, cwd=REPOSITORY, BARNABAS_REPOSITORY=address)
    (archive,) = target.iterdir()
    return archive


def build_wheel(archive: Path, target: Path, **variables: str) -> Path:
    """Build a wheel into the new folder `target`. `variables` go to the build's environment."""
    target.mkdir()
    with tempfile.TemporaryDirectory() as scratch:
        run("tar", "-xzf", archive, cwd=Path(scratch))
        (sources,) = Path(scratch).iterdir()
        run(*BUILD, "--wheel", "--outdir", target, cwd=sources, **variables)
    (wheel,) = target.iterdir()
    return wheel


def check_metadata(archive: Path) -> None:
    """The metadata is valid, and the changelog has a section for its version."""
    with tarfile.open(archive) as opened:
        top = archive.name.removesuffix(".tar.gz")
        metadata = Metadata.from_email(opened.extractfile(f"{top}/PKG-INFO").read(), validate=True)
        changelog = opened.extractfile(f"{top}/CHANGELOG.md").read().decode()
    section = "## Unreleased" if metadata.version.is_devrelease else f"## {metadata.version}"
    if section not in changelog.splitlines():
        raise DistError(f"CHANGELOG.md has no section '{section}'. Add it.")


def check_tracked(archive: Path, repository: Path) -> None:
    """The archive holds only files that git tracks: no caches, data, keys or built site."""
    tracked = {"PKG-INFO", *run("git", "ls-files", "-z", cwd=repository).split("\0")}
    with tarfile.open(archive) as opened:
        names = {member.name.partition("/")[2] for member in opened if not member.isdir()}
    if stray := sorted(names - tracked):
        raise DistError(
            "The source archive has files that git does not track. Add, ignore or delete them:\n  "
            + "\n  ".join(stray[:20])
        )


def install_and_try(artifact: Path, kernels: str) -> None:
    """Install into a new environment, and try it there. `kernels` is "compiled" or "plain"."""
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        python = folder / "env" / "bin" / "python"
        run(sys.executable, "-m", "venv", "--without-pip", "env", cwd=folder)
        pip = (sys.executable, "-m", "pip", "--python", python)
        run(*pip, "install", "--no-compile", artifact, cwd=folder)
        run(python, "-I", REPOSITORY / "tools" / "try_installed.py", kernels, cwd=folder)


def release(dist: Path) -> None:
    """Replace the folder `dist` with artifacts that have been tried."""
    if dist.exists():
        shutil.rmtree(dist)
    with tempfile.TemporaryDirectory() as scratch:
        print("Building the source archive", flush=True)
        archive = build_archive(Path(scratch, "archive"))
        check_metadata(archive)
        if (REPOSITORY / ".git").exists():
            check_tracked(archive, REPOSITORY)
        print("Building the wheels, which takes a few minutes", flush=True)
        portable = build_wheel(archive, Path(scratch, "portable"), BARNABAS_KERNELS="plain")
        native = build_wheel(archive, Path(scratch, "native"), BARNABAS_KERNELS="compiled")
        artifacts = {archive: "compiled", portable: "plain", native: "compiled"}
        for artifact, kernels in artifacts.items():
            print(f"Trying {artifact.name}", flush=True)
            install_and_try(artifact, kernels)
        dist.mkdir()
        for artifact in artifacts:
            shutil.copy(artifact, dist)
    print(f"All three work, and are in {dist}")
    if not os.environ.get("BARNABAS_REPOSITORY"):
        print(
            "For PyPI, set BARNABAS_REPOSITORY=https://HOST/OWNER/NAME, or its page has no links."
        )


def main() -> None:
    """Exits with a message at the first step that fails."""
    parser = argparse.ArgumentParser(description="Build and try the artifacts of a release.")
    parser.add_argument(
        "--compile-modules",
        action="store_true",
        help="accepted for older scripts; there is one build, with compiled kernels",
    )
    parser.parse_args()
    try:
        release(REPOSITORY / "dist")
    except (DistError, subprocess.TimeoutExpired) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()

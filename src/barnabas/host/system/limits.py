"""Reads the operating system's limits on this process, and budgets its file descriptors."""

import os
import sys
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from barnabas.host.files.file_region import SPANS_MAX, limit_spans
from barnabas.host.system.descriptors import raise_descriptor_limit

FILES_FOR_LOGS_MAX = 16_384
"""The most log files that are kept open. More would save little: reopening one costs 30 µs."""
FILES_FOR_THE_REST = 128
"""Descriptors reserved for other uses, up to a quarter of the limit.

They are for listeners, the event loop, executor jobs, a worker process and connections that are
being refused.
"""


class OpenFiles(NamedTuple):
    """How many descriptors the logs and the connections may use. None means no limit."""

    logs: int
    connections: int | None


def share_open_files() -> OpenFiles:
    """Raise the limit on open files as far as allowed, and divide it into fixed budgets.

    There are budgets for connections, for the logs' open files, for the descriptors that `sendfile`
    holds, and for everything else. They add up to the limit, so clients can never take descriptors
    that the logs need.
    """
    soft = raise_descriptor_limit()
    if soft < 0:
        return OpenFiles(FILES_FOR_LOGS_MAX, None)
    limit_spans(spans := min(SPANS_MAX, soft // 16))
    logs = min(soft // 2 - spans, FILES_FOR_LOGS_MAX)
    return OpenFiles(logs, soft - logs - spans - min(FILES_FOR_THE_REST, soft // 4))


def max_file_bytes() -> int | None:
    """The largest file that this process may write (`ulimit -f`), if there is a limit."""
    return _soft_limit("RLIMIT_FSIZE")


def max_memory_bytes(root: Path = Path("/")) -> int | None:
    """The lowest memory limit of this process, its cgroup and the parent cgroups, or None."""
    limits = [_soft_limit("RLIMIT_AS"), _soft_limit("RLIMIT_DATA")]
    for path in _cgroup_files(root, "memory", "memory.max", "memory.limit_in_bytes"):
        # The file may be missing in a container, or contain "max".
        with suppress(OSError, ValueError):
            limits.append(int(path.read_bytes()))
    return min((each for each in limits if each and each < 1 << 60), default=None)


def max_cores(root: Path = Path("/")) -> float:
    """The cores that this process can keep busy, given its affinity and its cgroups' CPU limits."""
    affinity = getattr(os, "sched_getaffinity", None)
    limits = [float(len(affinity(0)) if affinity else os.cpu_count() or 1)]
    for path in _cgroup_files(root, "cpu", "cpu.max", "cpu.cfs_quota_us"):
        with suppress(OSError, ValueError):
            quota, _, period = path.read_bytes().partition(b" ")
            limits.append(
                int(quota) / int(period or path.with_name("cpu.cfs_period_us").read_bytes())
            )
    return min(each for each in limits if each > 0)


def _cgroup_files(root: Path, controller: str, in_v2: str, in_v1: str) -> list[Path]:
    files, mount = [], root / "sys/fs/cgroup"
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text("utf-8").splitlines():
            _, controllers, name = line.split(":", 2)
            group = PurePosixPath(name.lstrip("/"))
            for level in (group, *group.parents):
                if not controllers:
                    files.append(mount / level / in_v2)
                elif controller in controllers.split(","):
                    files.append(mount / controller / level / in_v1)
    return files


def _soft_limit(name: str) -> int | None:
    if sys.platform == "win32":
        return None
    import resource

    soft, _ = resource.getrlimit(getattr(resource, name))
    return None if soft == resource.RLIM_INFINITY else soft

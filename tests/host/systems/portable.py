"""Runs the node's and the client's tests on a system other than Linux. Arguments go to pytest.

    python -m tests.host.systems.portable [FOLDER ...]

Simulated tests are left out, since they give the same results everywhere, unless they compare the
simulator with the real system. Also left out are those that need outside programs, and those that
use a feature of Linux to provoke or observe something. Those that import a library without wheels
for this system are skipped.
"""

import inspect
import re
import sys
from importlib.util import find_spec

import pytest

FOLDERS = (
    *("tests/client", "tests/host", "tests/records", "tests/server"),
    "tests/testing/sim/test_disk_conformance.py",
    "tests/testing/sim/test_network_conformance.py",
)
ON_WINDOWS = sys.platform == "win32"
NEEDS_LINUX = re.compile(
    r"/proc/|strace|cgroup|unshare|preadv|cachestat|page_cache\.|127\.0\.0\.[2-9]"
)
NEEDS_POSIX = re.compile(
    r"os\.(kill|fork|mkfifo|openpty|geteuid|getppid|nice)|\bfork|SIG[A-Z]|\.terminate\(|/bin/sh|/dev/|uvloop|chmod|st_mode"
)
IMPORTS_POSIX = re.compile(
    r"^(import|from) (fcntl|resource|termios|pty|uvloop|gevent|numpy|sentry_sdk)\b",
    re.MULTILINE,
)
LACKING = [name for name in ("duckdb", "pyarrow") if find_spec(name) is None]
"""The job for musl does not install these."""

NOT_ON_WINDOWS = {
    "The error for a file in place of a folder, or for a name in another case, is POSIX's.": (
        *("test_removal[host]", "test_rename_of_a_directory[host]", "test_syncs[host]"),
        *("test_open_errors[host]", "test_rename_errors[host]", "test_directories[host]"),
    ),
    "It is about sendfile, socket options or descriptors that Windows lacks.": (
        *("test_file_regions_and_other_writes", "test_a_file_region_does_not_overtake"),
        *("test_expect_delays_delivery", "test_nothing_is_written_to_the_descriptor"),
        *("test_python_adds_no_frame", "test_tcp_nodelay_is_set_on_both_ends"),
        *("test_notify.py", "test_dump.py"),
    ),
    "Windows' event loop shuts a socket down before it closes it, so the peer sees an end first.": (
        "test_the_peer_of_an_abort_with_reset",
    ),
    "It counts tasks, and Windows' event loop has one of its own for each listener.": (
        "test_an_admin_cancelled_during_a_call_is_closed_without_leaks",
    ),
    "It limits or measures its node through a shell and /proc.": (
        *("tests/server/hostile/test_server", "test_kernel_forms.py"),
    ),
    "It expects the text of a POSIX error.": ("keystore /nowhere.p12 cannot be used",),
    "It replaces a file that the node reads all the time.": (
        "test_a_reloaded_certificate_is_checked",
    ),
    "Its programs send and expect signals.": (
        "tests/client/share/test_stopping.py",
        "tests/server/test_stopping.py",
        "test_the_console_shows_and_resets_a_share_group",
    ),
    "Windows has no time of a file's last change of state.": (
        "in_a_new_container_is_no_copy[inode]",
    ),
}
NEED_A_LIBRARY = {
    "ruff": (
        "test_the_blocking_admin_is_what_the_generator_writes",
        "tests/server/datapath/test_generated_codecs.py",
    ),
    "re2": (
        *("test_a_stored_regex_over_the_size_limit", "test_an_expensive_regex_is_matched"),
        *("test_many_topics_are_matched_in_slices", "test_expensive_expressions_are_refused"),
    ),
}
"""The tests that need a library without importing it themselves."""


def pytest_ignore_collect(collection_path):
    if collection_path.name.startswith("test_") and collection_path.is_file():
        return bool(IMPORTS_POSIX.search(collection_path.read_text("utf-8"))) or None
    return None


def _skip_if_lacking(report):
    text = report.longreprtext if report.failed else ""
    if LACKING and re.search(rf"(?i)(Import|ModuleNotFound)Error: .*({'|'.join(LACKING)})", text):
        report.outcome = "skipped"
        report.longrepr = report.fspath, 0, f"It needs {' or '.join(LACKING)}."
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _skip_if_lacking((yield))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return _skip_if_lacking((yield))


def _reason(item):
    source = inspect.getsource(item.function)
    if found := NEEDS_LINUX.search(source) or (ON_WINDOWS and NEEDS_POSIX.search(source)):
        return f"It uses {found[0]}."
    for reason, names in NOT_ON_WINDOWS.items() if ON_WINDOWS else ():
        if any(name in item.nodeid for name in names):
            return reason
    for library, names in NEED_A_LIBRARY.items():
        if any(name in item.nodeid for name in names) and find_spec(library) is None:
            return f"It needs {library}."
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        if item.path.parent.name == "systems":
            continue
        is_simulated = item.get_closest_marker("simulated") and "conformance" not in item.path.name
        if item.get_closest_marker("slow") or is_simulated:
            item.add_marker(pytest.mark.release)
        elif reason := _reason(item):
            item.add_marker(pytest.mark.skip(reason))


if __name__ == "__main__":
    given = sys.argv[1:]
    folders = () if any(each.startswith("tests/") for each in given) else FOLDERS
    options = ("-p", __spec__.name, "-m", "not (interop or release)")
    # Windows' event loop closes a socket one turn later than the others, often after its test.
    lenient = ("-W", "ignore::ResourceWarning") if ON_WINDOWS else ()
    sys.exit(pytest.main([*options, *lenient, *folders, *given]))

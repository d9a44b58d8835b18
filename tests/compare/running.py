"""Runs a scenario on two versions of the code, and reports what differs."""

import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.compare.decisions import DECISIONS
from tests.compare.differences import LOAD_DEPENDENT, confirmed, differences, mended
from tests.connect.connectors.sql_sinks import SERVERS
from tests.interop import outside
from tests.support.paths import REPOSITORY
from tests.support.releases import COMMITS, source_of

TREE = "tree"
VERSIONS = [*reversed(COMMITS), TREE]
REPORTS = REPOSITORY / "build" / "compare"
_DRIVERS = {"postgres": "postgresql+psycopg2://postgres", "mariadb": "mysql+pymysql://root"}
_DRIVERS["mysql"] = _DRIVERS["mariadb"]


class Scenario(NamedTuple):
    """A function in `scenarios/`, as `module.function`. It gets a `Seen` and a `Chance`.

    With a `server`, it also gets SQLAlchemy's URL of a new database there.
    """

    function: str
    server: str = ""

    def __str__(self):
        return "-".join(filter(None, self))


def _share_of_ports(side):
    """Both sides run at once, so each gets half of the ports that `free_port` gives this worker."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    return {
        "PYTEST_XDIST_WORKER": f"gw{worker + side * workers}",
        "PYTEST_XDIST_WORKER_COUNT": str(2 * workers),
    }


def _observe(scenario, seed, server, side, version):
    """Run one side, and return what it has seen."""
    source = REPOSITORY / "src" if version == TREE else source_of(COMMITS[version])
    arguments = []
    if server:
        arguments += [f"{_DRIVERS[scenario.server]}@127.0.0.1:{server.port}/{server.database()}"]
    job = json.dumps({"seed": seed, "source": str(source), "arguments": arguments})
    environment = {k: v for k, v in os.environ.items() if not k.startswith("BARNABAS_")} | {
        "PYTHONPATH": os.pathsep.join(map(str, (source, REPOSITORY))),
        "DJANGO_FOLDER": str(outside.FRAMEWORKS.need()),
        "PYTHONHASHSEED": "0",
        "TZ": "America/Sao_Paulo",
        "COLUMNS": "200",
    }
    environment |= _share_of_ports(side)
    if version != TREE:
        # Compiling a release would take minutes, and the plain form gives the same results.
        environment["BARNABAS_KERNELS"] = "plain"
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile() as output:
        command = [sys.executable, "-m", "tests.compare.observations", scenario.function, job]
        done = subprocess.run(
            [*command, "seen.json"], cwd=folder, env=environment, stdout=output, stderr=output
        )
        output.seek(0)
        said = output.read().decode(errors="replace")[-6000:]
        assert done.returncode == 0, f"{scenario} has crashed on {version}:\n{said}"
        return json.loads(Path(folder, "seen.json").read_text("utf-8"))


def observe(scenario, seed, server, versions):
    """What each of the two versions sees. They run at once, so they bear the same load."""
    outside.FRAMEWORKS.need()
    for each in set(versions) - {TREE}:
        source_of(COMMITS[each])  # Installing pauses the test's timer, which takes the main thread.
    with ThreadPoolExecutor() as pool:
        return list(pool.map(partial(_observe, scenario, seed, server), range(2), versions))


def decisions_between(old, new):
    return [
        each
        for each in DECISIONS
        if each.since in VERSIONS[VERSIONS.index(old) : VERSIONS.index(new)]
    ]


def _section(title, found):
    return f"== {title}: {len(found)}\n" + "".join(f"{each}\n" for each in found) + "\n"


def compare(scenario, seed, old, new):
    """Return the differences that no decision covers, and the path of the whole report."""
    for each in (old, new):
        assert each in VERSIONS, f"{each} is not one of {', '.join(VERSIONS)}"
    decisions = decisions_between(old, new)

    def is_listed(difference):
        return any(each.covers(difference) for each in decisions)

    with ExitStack() as stack:
        server = scenario.server and stack.enter_context(SERVERS[scenario.server]())
        before, after = observe(scenario, seed, server, (old, new))
        found = differences(before, after)
        unlisted = [each for each in found if not is_listed(each)]
        if unlisted and all(each.kind in LOAD_DEPENDENT for each in unlisted):
            again = differences(*observe(scenario, seed, server, (old, new)))
            unlisted = confirmed(unlisted, again)
    report = REPORTS / f"{old}-{new}" / f"{scenario}-{seed}.txt"
    report.parent.mkdir(parents=True, exist_ok=True)
    for side, seen in (("old", before), ("new", after)):
        text = json.dumps(seen, indent=1, ensure_ascii=False)
        report.with_suffix(f".{side}.json").write_text(text, "utf-8")
    sections = {
        "Without a decision": unlisted,
        "Errors that became answers": mended(before, after),
        "Listed": list(filter(is_listed, found)),
        "Not seen in a second run": [e for e in found if not is_listed(e) and e not in unlisted],
    }
    report.write_text("".join(_section(*each) for each in sections.items()), "utf-8")
    assert len(after["result"]) >= len(after["error"]), f"most of the work fails on {new}: {report}"
    return unlisted, report

"""The lowest versions that pyproject.toml allows are installed together, and our tests pass on them."""

import os
import shlex
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement

from tests.interop import outside
from tests.support.paths import REPOSITORY

PROJECT = tomllib.loads((REPOSITORY / "pyproject.toml").read_text("utf-8"))["project"]
EXTRAS = PROJECT["optional-dependencies"]
LIBRARIES = [
    *("automata", "backup", "cli", "client", "connect", "console", "metrics", "records"),
    *("registry", "security", "serialization", "sql", "streams"),
    *("gateway/test_events.py", "gateway/test_exposure.py", "gateway/test_producing.py"),
]
"""All their quick tests run."""
CONNECTORS = "connect/connectors/"
SLOWER = [
    "sql",
    "client/test_tracing.py",
    "connect/test_command.py",
    "console/test_api.py",
    "registry/test_api.py",
    "serialization",
    "server/metadata_store/zookeeper/test_start.py",
    "server/security/test_secured_nodes.py::test_our_client_logs_in_to_kafka_with_kerberos",
    f"{CONNECTORS}opensearch",
    f"{CONNECTORS}test_databases.py",
    f"{CONNECTORS}test_dlt_batches.py",
    f"{CONNECTORS}test_duckdb.py",
    f"{CONNECTORS}test_exact_values.py::test_a_url_that_requires_tls_never_connects_in_plaintext",
    f"{CONNECTORS}test_object_store.py",
    f"{CONNECTORS}test_s3_requests.py",
    f"{CONNECTORS}test_sql.py",
    f"{CONNECTORS}test_sql_servers.py",
    f"{CONNECTORS}test_warehouses.py",
]
"""These run too, because the quick tests hardly use their dependencies."""
NEED_DUCKDB_2 = [
    "sql/test_sql.py::test_a_scan_has_memory_of_its_own_in_a_locked_session",
    "sql/test_declared_types.py::test_leaving_out_unused_columns_changes_no_result",
]
"""The tests' own queries use a setting and a syntax that earlier versions lack."""


def lowest_versions():
    """A pin for each direct dependency. pip refuses them if one bound rules out another."""
    texts = [*PROJECT["dependencies"], *(text for each in EXTRAS.values() for text in each)]
    # The SDK reads the spans in the tests, and must be of the API's release.
    texts += [text.replace("-api", "-sdk") for text in EXTRAS["traces"]]
    for each in map(Requirement, texts):
        if each.name != "barnabas":
            bounds = [found.version for found in each.specifier if found.operator == ">="]
            assert bounds, f"{each.name} has no lower bound"
            each.specifier &= f"=={bounds[0]}"
            yield str(each)


@pytest.mark.release
@pytest.mark.timeout(3600)
@pytest.mark.skipif(sys.version_info[:2] != (3, 14), reason="old releases lack newer wheels")
def test_the_libraries_work_with_all_extras_at_their_lowest_versions():
    pins = shlex.join(sorted(set(lowest_versions())))
    folder = outside.with_gssapi("lower-bounds", f"--prefer-binary {pins}").need()
    # They come first on the path, before the versions that the tests otherwise use.
    env = os.environ | dict.fromkeys(("PYTHONPATH", "LOWER_BOUNDS"), str(folder))

    def run(marks, paths):
        command = [sys.executable, "-m", "pytest", "-q", "--tb=short"]
        command += ["-m", f"{marks} and not release"]
        command += ["-W", "ignore::DeprecationWarning", *(f"tests/{each}" for each in paths)]
        command += [f"--deselect=tests/{each}" for each in NEED_DUCKDB_2]
        return subprocess.call(command, cwd=REPOSITORY, env=env)

    assert (run("not (slow or interop)", LIBRARIES), run("(slow or interop)", SLOWER)) == (0, 0)

"""The lowest version of each dependency that pyproject.toml allows is installed, and our tests use it."""

import os
import re
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement

from tests.support.paths import REPOSITORY

PROJECT = tomllib.loads((REPOSITORY / "pyproject.toml").read_text("utf-8"))["project"]
EXTRAS = PROJECT["optional-dependencies"]
CONNECTORS = "tests/connect/connectors/"
ALONE = {
    "iceberg": [f"{CONNECTORS}test_warehouses.py", "-k", "iceberg"],
    "dlt": [f"{CONNECTORS}test_warehouses.py", f"{CONNECTORS}test_dlt_batches.py", "-k", "dlt"],
    "kerberos": ["tests/server/security/test_secured_nodes.py", "-k", "kerberos"],
}
"""Extras that can't share an environment with the lowest versions of the others, and their tests."""
TESTS_OF_THE_REST = [
    "tests/automata",
    "tests/records/test_compression.py",
    "tests/records/test_keys.py",
    "tests/records/test_kernels.py",
    "tests/security",
    "tests/serialization",
    "tests/cli/test_output.py",
    "tests/client/test_tracing.py",
    "tests/client/producer/test_columns.py",
    "tests/metrics/test_exports.py",
    "tests/streams/test_local_store.py",
    "tests/sql/test_sql.py",
    # These use a setting and a syntax that only DuckDB 2 has.
    "--deselect=tests/sql/test_sql.py::test_a_scan_has_memory_of_its_own_in_a_locked_session",
    "--deselect=tests/sql/test_declared_types.py::test_leaving_out_unused_columns_changes_no_result",
    "tests/sql/test_declared_types.py",
    "tests/console/test_api.py",
    "tests/registry/test_api.py",
    "tests/registry/test_formats.py",
    "tests/registry/test_record_checks.py",
    "tests/connect/test_command.py",
    "tests/connect/test_converters.py",
    "tests/server/metadata_store/zookeeper/test_start.py",
    f"{CONNECTORS}test_duckdb.py",
    f"{CONNECTORS}test_object_store.py",
    f"{CONNECTORS}test_s3_requests.py",
    f"{CONNECTORS}opensearch",
    f"{CONNECTORS}test_sql.py",
    f"{CONNECTORS}test_sql_servers.py",
    f"{CONNECTORS}test_databases.py",
    f"{CONNECTORS}test_exact_values.py::test_a_url_that_requires_tls_never_connects_in_plaintext",
]
pytestmark = [
    pytest.mark.release,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="old releases lack newer wheels"),
]


def lowest(texts):
    """Pins of the lower bounds. A package with two gets the lower one."""
    pins = {}
    for text in texts:
        each = Requirement(text)
        if each.name != "barnabas" and (each.marker is None or each.marker.evaluate()):
            bounds = [s.version for s in each.specifier if s.operator == ">="]
            extras = f"[{','.join(sorted(each.extras))}]" if each.extras else ""
            pins.setdefault(each.name + extras, []).extend(bounds)

    def order(version):
        return [int(number) for number in re.findall(r"\d+", version)]

    return [
        f"{name}=={min(bounds, key=order)}" if bounds else name for name, bounds in pins.items()
    ]


def run_on(pins, tests, folder):
    """The pinned packages come first on the path, before those that the tests otherwise use."""
    install = [sys.executable, "-m", "pip", "install", "-q", "--prefer-binary", "--no-compile"]
    assert subprocess.call([*install, "--target", folder, *pins]) == 0
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-m", "not release", *tests]
    command += ["-W", "ignore::DeprecationWarning"]
    env = os.environ | dict.fromkeys(("PYTHONPATH", "LOWER_BOUNDS"), str(folder))
    assert subprocess.call(command, cwd=REPOSITORY, env=env) == 0


def test_the_package_and_its_extras_work_at_their_lowest_versions(tmp_path):
    listed = [text for name, texts in EXTRAS.items() if name not in ALONE for text in texts]
    # The SDK reads the spans in the tests, and must be of the API's release.
    listed += [text.replace("-api", "-sdk") for text in EXTRAS["traces"]]
    run_on(lowest(PROJECT["dependencies"] + listed), TESTS_OF_THE_REST, tmp_path)


@pytest.mark.parametrize("extra", ALONE)
def test_a_separately_installed_extra_works_at_its_lowest_versions(extra, tmp_path):
    run_on(lowest(EXTRAS[extra]), ALONE[extra], tmp_path)

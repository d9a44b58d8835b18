"""The scenarios find what 0.6.0 broke, and no decision hides it."""

import pytest

from tests.compare.differences import Decision
from tests.compare.running import Scenario, compare
from tests.support.seed import FIXED

pytestmark = [pytest.mark.interop, pytest.mark.release, pytest.mark.timeout(1200)]

REGRESSIONS = {
    Scenario("handlers.pools", "postgres"): [
        "variable set by each call/*/a finished job has lost its row",
        "variable filled from a pool*/all other jobs succeed",
    ],
    Scenario("capture.altered_tables", "postgres"): [
        "captured protobuf/column dropped/city/values",
        "captured avro/text to decimal/price/values",
    ],
    Scenario("queries.binary"): ["avro/symbol dropped, with a default/F/values"],
    Scenario("queries.text"): ["json schema/unchanged open object/F.n/values"],
    Scenario("sinks.application_tables", "postgres"): [
        "updated_at trigger/backlog/created_at",
        "updated_at trigger/statements",
    ],
    Scenario("sinks.records_as_they_come", "postgres"): ["keys/JSON text/no converter/rows"],
    Scenario("incidents.around_sinks", "postgres"): [
        "pause before a bad record/all earlier rows are written",
        "silent database/*/the worker answers",
        "large catalog/compiled plans",
    ],
    Scenario("incidents.missing_topic", "postgres"): ["missing topic/repeated rows"],
    Scenario("programs.set_ups"): ["create_queue/overtaken at *"],
    Scenario("operating.three_nodes"): ["return after a decommission/partitions and disks"],
}


@pytest.mark.parametrize("scenario", REGRESSIONS, ids=str)
def test_the_fixed_part_finds_them(scenario):
    found, report = compare(scenario, FIXED, "0.5.0", "0.6.0")
    missed = [
        n for n in REGRESSIONS[scenario] if not any(map(Decision("", "", (n,)).covers, found))
    ]
    assert not missed, report

"""The working tree does what the last release does, apart from the listed differences.

`make compare` runs this file. Its `OLD` and `NEW` choose other versions.
"""

import os

import pytest

from tests.compare.running import TREE, VERSIONS, Scenario, compare
from tests.support.sets import in_release

pytestmark = [pytest.mark.interop, pytest.mark.compare, pytest.mark.timeout(1200)]

OLD, NEW = os.environ.get("COMPARE_OLD") or VERSIONS[-2], os.environ.get("COMPARE_NEW") or TREE
SCENARIOS = [
    Scenario("handlers.pools", "postgres"),
    Scenario("capture.altered_tables", "postgres"),
    Scenario("queries.binary"),
    Scenario("queries.text"),
    Scenario("browsing.records"),
    Scenario("posting.records"),
    Scenario("posting.stores_and_webhooks"),
    Scenario("event_stores.commands"),
    Scenario("saved_files.produced"),
    Scenario("reusing.after_a_refusal"),
    Scenario("sinks.application_tables", "postgres"),
    Scenario("sinks.records_as_they_come", "postgres"),
    Scenario("incidents.around_sinks", "postgres"),
    Scenario("incidents.missing_topic", "postgres"),
    Scenario("programs.set_ups"),
    Scenario("programs.queues_of_a_group"),
    Scenario("programs.addresses"),
    Scenario("programs.slow_brokers"),
    Scenario("switching.moved_address"),
    Scenario("switching.moved_leader"),
    Scenario("children.producer_as_argument"),
    Scenario("unit_tests.reading_between_records"),
    Scenario("streams.joins_and_windows"),
    Scenario("streams.bad_records"),
    Scenario("streams.defaults"),
    Scenario("steady.join_across_nodes"),
    Scenario("steady.requests_and_replies"),
    Scenario("unsynced.beside_a_synced_topic"),
    Scenario("unsynced.beside_slow_syncs"),
    Scenario("starting.readers"),
    Scenario("keeping.over_days"),
    Scenario("programs.endings"),
    Scenario("developing.programs"),
    Scenario("operating.one_node"),
    Scenario("operating.three_nodes"),
    Scenario("features.access"),
    Scenario("features.tiers"),
    Scenario("services.access"),
    Scenario("deploying.files_and_overrides"),
    *in_release(
        Scenario("capture.altered_tables", "mariadb"),
        Scenario("sinks.application_tables", "mariadb"),
        Scenario("sinks.application_tables", "mysql"),
        Scenario("sinks.application_tables"),
        Scenario("sinks.records_as_they_come", "mariadb"),
        Scenario("operating.old_directories"),
        Scenario("operating.applications"),
        Scenario("dead_letters.redriven"),
    ),
]
SHOWN = 25


@pytest.mark.seeds([1], release=1)
@pytest.mark.parametrize("scenario", SCENARIOS, ids=str)
def test_only_listed_differences(scenario, seed):
    found, report = compare(scenario, seed, OLD, NEW)
    if found:
        lines = [line[:300] for each in found[:SHOWN] for line in str(each).splitlines()]
        advice = "Fix each, or list it in tests/compare/decisions.py with its reason."
        summary = f"{len(found)} differences between {OLD} and {NEW}, all of them in {report}"
        pytest.fail("\n".join([summary, advice, *lines]), pytrace=False)

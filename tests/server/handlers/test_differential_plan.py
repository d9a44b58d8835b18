"""What tests/interop/differential asks: every API needs valid requests there."""

from barnabas.server.handlers import DECODED, RAW
from barnabas.wire.apis import API
from tests.interop.differential import plan
from tests.interop.differential.differences import LISTED
from tests.interop.differential.stories import UNSERVED


def test_every_api_that_is_served_is_compared_with_kafka() -> None:
    compared = {*plan.ALL, *plan.NOT_COMPARED, *plan.SHARE_GROUPS, *plan.STREAMS_GROUPS}
    assert {key for key in RAW | DECODED if API[key].on_broker and not API[key].own} <= compared
    for key in plan.served():
        versions = {case.version for case in plan.valid_cases(key)}
        api = API[key]
        assert versions == set(range(api.min_version, api.max_version + 1)), api


def test_each_listed_difference_has_a_case_that_shows_it() -> None:
    labels = [str(case) for key in plan.served() for case in plan.valid_cases(key)]
    labels += [str(case) for key in plan.served() for case in plan.broken_cases(key)]
    labels += map(str, UNSERVED)
    assert len(labels) > 5_000
    for row in LISTED:
        assert any(row.example in label for label in labels), row.matter

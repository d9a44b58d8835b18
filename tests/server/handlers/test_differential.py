"""The same requests to a real Apache Kafka and to a node of ours: every field of every answer.

`make interop` sends each valid request in each version, the stories, and a share of the broken ones
that the seed picks; `make release-test` sends all. What differs must be listed in `differences.py`, and what
is listed must differ.
"""

import re
from collections.abc import Iterator
from itertools import chain, filterfalse
from pathlib import Path
from random import Random

import pytest

from tests.interop.differential import plan
from tests.interop.differential.differences import LISTED, listed
from tests.interop.differential.duel import Difference, Duel
from tests.interop.differential.nodes import both
from tests.interop.differential.sent import Case
from tests.interop.differential.stories import STORIES, files, large_group, last_epoch, looks
from tests.interop.differential.valid_groups import VALID_GROUPS
from tests.records.malformed_records import MALFORMED
from tests.support.paths import REPOSITORY

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(900)]

SHARE = 200
MOST_LISTED = 30
SHOWN = 40


@pytest.fixture
def duel(tmp_path: Path) -> Iterator[Duel]:
    """Both nodes, with the same topics and records."""
    with both(tmp_path) as running:
        running.run(plan.prepare())
        running.run(without_coordinator())
        running.coordinate()
        yield running
        text = running.ours.node.log_text()
        assert "Traceback" not in text
        assert "a bug of ours" not in text


def without_coordinator() -> Iterator[Case]:
    """Requests about groups before there is a topic of committed offsets."""
    for key in VALID_GROUPS:
        if key == plan.FIND_COORDINATOR:
            continue
        for case in plan.valid_cases(key):
            yield Case(f"{case.label}, too early", key, case.version, case.tree)


def judge(duel: Duel) -> None:
    """Nothing differs but what is listed; everything listed does; no valid request's error code."""
    codes = [found for found in duel.found if found.valid and found.path.endswith("error_code")]
    assert not codes, report(codes)
    unlisted = [found for found in duel.found if listed(found) is None]
    assert not unlisted, report(unlisted)
    seen = {row.matter for found in duel.found if (row := listed(found)) is not None}
    assert not [row.matter for row in LISTED if row.matter not in seen], "does not differ any more"


def report(found: list[Difference]) -> str:
    """The first of each kind."""
    kinds: dict[tuple[str, str, str], Difference] = {}
    for each in found:
        kinds.setdefault((each.api, each.path, f"{each.ours!r:.20}"), each)
    return "\n".join([f"{len(found)} differences", *map(str, [*kinds.values()][:SHOWN])])


def broken() -> Iterator[Case]:
    """All requests with something wrong."""
    return chain.from_iterable(map(plan.broken_cases, plan.served()))


def tell(duel: Duel) -> None:
    """All stories."""
    duel.in_a_row = True
    for story in STORIES:
        story(duel)
    duel.in_a_row = False


def shows_a_difference(case: Case) -> bool:
    """Whether a row of the list names it as its example."""
    return any(row.example in str(case) for row in LISTED)


def test_a_sample_of_requests_gets_the_same_responses_as_from_kafka(duel: Duel, seed: int) -> None:
    for key in plan.served():
        duel.run(plan.valid_cases(key))
    cases = list(broken())
    picked = set(Random(seed).sample(range(len(cases)), SHARE))
    picked |= {n for n, case in enumerate(cases) if MALFORMED in case.label}
    sample = [c for n, c in enumerate(cases) if n in picked or shows_a_difference(c)]
    # After a Produce that only one node appends, the offsets of all later ones differ.
    duel.run(sorted(sample, key=lambda c: c.key == plan.PRODUCE and plan.parts_the_nodes(c)))
    tell(duel)
    large_group(duel)
    judge(duel)


@pytest.mark.release
@pytest.mark.timeout(3600)
def test_all_requests_and_the_state_afterwards(duel: Duel) -> None:
    last_epoch(duel)
    for key in plan.served():
        duel.run(plan.valid_cases(key))
    tell(duel)
    looks(duel)
    duel.run(filterfalse(plan.parts_the_nodes, broken()))
    looks(duel)
    files(duel)
    duel.run(filter(plan.parts_the_nodes, broken()))
    large_group(duel)
    print(f"{duel.asked:,} requests, {len(LISTED)} listed differences")
    assert duel.asked > 5_000
    judge(duel)


def test_known_differences_are_few_and_documented() -> None:
    assert len(LISTED) <= MOST_LISTED
    pages = ("docs/compatibility.md", "docs/internals.md")
    text = "".join((REPOSITORY / page).read_text("utf-8") for page in pages)
    rows = {re.split(r" *\| *", line)[1] for line in text.splitlines() if line.startswith("| ")}
    assert [row.matter for row in LISTED if row.matter not in rows] == []

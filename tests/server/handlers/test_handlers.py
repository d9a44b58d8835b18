"""Every handler file says what it serves, and that is what the API table says."""

import re

import pytest

from barnabas.server.handlers import DECODED, RAW
from barnabas.wire.apis import API
from tests.support.paths import REPOSITORY

SERVED = sorted((RAW | DECODED).items())
DOCS = REPOSITORY / "docs" / "compatibility.md"
HANDLERS = REPOSITORY / "src" / "barnabas" / "server" / "handlers"


@pytest.mark.parametrize(("key", "name"), SERVED)
def test_a_handlers_docstring_matches_the_api_table(key: int, name: str) -> None:
    api = API[key]
    source = HANDLERS / f"{name.rpartition('.')[2]}.py"
    head = source.read_text().removeprefix('"""').splitlines()[0]
    found = re.match(r"(\w+) \(key (\d+)\), versions? (\d+)(?:-(\d+))?", head)
    assert found is not None, head
    assert found[1] == api.name
    assert int(found[2]) == key
    assert int(found[3]) == api.min_version
    assert int(found[4] or found[3]) == api.max_version
    listeners = head.split(";")[1]
    assert ("controller" in listeners) == api.on_controller
    assert ("broker" in listeners or "forwarded" in listeners) == api.on_broker


def test_the_documentation_lists_the_served_apis() -> None:
    rows = re.findall(
        r"^\| (\d+) \| (\w+) \| (\d+)(?:–(\d+))?\b.*\| (both|broker|controller).*\|$",
        (DOCS.parent / "reference" / "protocol.md").read_text("utf-8"),
        re.MULTILINE,
    )
    told = [(int(k), name, int(low), int(high or low), where) for k, name, low, high, where in rows]
    apis = [API[key] for key, _ in SERVED]
    assert [row[:2] for row in told] == [(api.key, api.name) for api in apis]
    for (key, name, low, high, where), api in zip(told, apis, strict=True):
        assert (low, high) == (api.min_version, api.max_version), name
        assert (where == "controller") == (not api.on_broker), name
        # The Fetch of controllers is another one than that of brokers.
        assert (where == "both") == (api.on_broker and api.on_controller and key != 1), name


def test_every_api_but_telemetry_is_served() -> None:
    assert set(API) - {key for key, _ in SERVED} == {71, 72}


def test_every_difference_is_reported_once_with_its_reason() -> None:
    _, _, told = DOCS.read_text().partition("## Differences")
    internals = DOCS.with_name("internals.md").read_text("utf-8")
    responses = internals.split("\n## Responses that differ")[1].split("\n## ")[0]
    sections = [responses, *told.split("\n### ")[1:]]
    rows = [
        [cell.strip() for cell in line.strip("|").split(" | ")]
        for section in sections
        for line in section.splitlines()
        if line.startswith("| ") and not line.startswith("| matter")
    ]
    assert all(len(row) == 4 and all(row) for row in rows)
    assert len({matter for matter, *_ in rows}) == len(rows)
    answers = [line for line in sections[0].splitlines() if line.startswith("| ")]
    assert len(answers) - 1 <= 30

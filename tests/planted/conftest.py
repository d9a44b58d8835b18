"""`make release-test` plants only the bugs that `changes.py` selects, unless `-k` names others."""

import pytest

from tests.planted.changes import affected
from tests.support.paths import REPOSITORY
from tests.support.releases import COMMITS


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    bugs = {
        item: item.callspec.params["bug"]
        for item in items
        if "::test_every_bug_is_caught[" in item.nodeid and item.get_closest_marker("release")
    }
    if bugs and not config.option.keyword:
        wanted = affected(bugs.values(), REPOSITORY, next(iter(COMMITS.values())))
        left_out = {item for item, bug in bugs.items() if bug not in wanted}
        items[:] = [item for item in items if item not in left_out]
        config.hook.pytest_deselected(items=list(left_out))

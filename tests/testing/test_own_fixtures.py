"""The plugin beside a project's fixtures of the same names."""

import pytest

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.slow, pytest.mark.processes]


def test_project_fixtures_keep_their_order_and_a_name_clash_is_explained(pytester):
    pytester.makepyfile(
        test_order="""
        import pytest
        built = []

        @pytest.fixture(autouse=True)
        def settings():
            built.append("settings")

        @pytest.fixture
        def kafka():
            built.append("kafka")

        @pytest.fixture
        def kafka_config(kafka):
            return {}

        def test_it(kafka, kafka_config):
            assert built == ["settings", "kafka"]
        """,
        test_clash="""
        import pytest

        @pytest.fixture
        def kafka_config(kafka):
            return {}

        def test_it(kafka_config):
            pass
        """,
    )
    result = pytester.runpytest_subprocess("-p", "no:randomly")
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["*If yours holds other settings, rename it.*"])


def test_an_earlier_plugin_keeps_its_fixtures_also_without_the_stash(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makepyfile(
        company="""
        import pytest
        del pytest.StashKey  # as in pytest 6

        @pytest.fixture
        def kafka():
            return "theirs"
        """,
        test_it="def test_it(kafka): assert kafka == 'theirs'",
    )
    result = pytester.runpytest_subprocess("-p", "company", "-p", "barnabas.testing.pytest_plugin")
    result.assert_outcomes(passed=1)

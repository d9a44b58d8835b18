"""Programs that share a JVM do not see it."""

import pytest

from tests.interop.kafka import ToolError, java_tool

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]


def test_an_exit_ends_the_program_and_not_the_jvm() -> None:
    refused = java_tool("kafka.tools.StorageTool", "no-such-command", check=False)
    assert refused.returncode == 1
    assert "no-such-command" in refused.stderr
    first, second = (java_tool("kafka.tools.StorageTool", "random-uuid") for _ in range(2))
    assert first.stdout != second.stdout
    assert (first.stderr, second.stderr) == ("", "")


def test_an_exception_ends_the_program_with_1() -> None:
    done = java_tool("CrossClient", "read", "localhost:1", stdin="no JSON", check=False)
    assert done.returncode == 1
    assert "JsonParseException" in done.stderr


def test_a_program_that_times_out_is_ended_and_the_next_one_runs() -> None:
    with pytest.raises(ToolError, match=r"had 1\.0 s"):
        java_tool("PatternMember", "127.0.0.1:1", "group", "topic", "1", timeout=1.0)
    assert java_tool("kafka.tools.StorageTool", "random-uuid").stdout

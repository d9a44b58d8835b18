"""The rules of the use cases that their demos take on trust."""

import pytest

from examples.demo import differences
from examples.log_aggregation.app import parse, time_in


def test_a_line_is_parsed_and_its_secrets_masked():
    trace = "0123456789abcdef" * 2
    line = f"warning {trace} a.b@example.org 4432-8015-6152-0454 Bearer abc password=x error"
    assert parse("shop", line)[1] == {
        "service": "shop",
        "level": "WARN",
        "trace": trace,
        "message": f"warning {trace} *** *** Bearer *** password=*** error",
    }


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("at 2023-01-29 17:20:11+08:00", "2023-01-29 09:20:11+00:00"),
        ("2023-01-29T09:20:11.123456789Z x", "2023-01-29 09:20:11.123456+00:00"),
        ("2023-13-29 09:20:11", "None"),
    ],
)
def test_the_timestamp_of_a_log_line_is_parsed(line, expected):
    assert str(time_in(line)) == expected


def test_missing_extra_and_changed_results_are_differences():
    assert differences({"a": 1}, {"a": 1}) == ""
    assert len(differences({"a": 1, "b": 2}, {"a": 2, "c": 3}).splitlines()) == 3

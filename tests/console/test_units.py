"""Every form takes durations and sizes with units, and takes back what the page shows."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.console.errors import ConsoleError
from barnabas.console.units import meaning, stored


@pytest.mark.parametrize(
    ("name", "typed", "value"),
    [
        ("retention.ms", "7d", "604800000"),
        ("retention.ms", " 2 Weeks ", "1209600000"),
        ("retention.ms", "1.5 h", "5400000"),
        ("retention.ms", "-1", "-1"),
        ("retention.ms", "no limit", "-1"),
        ("delete.retention.ms", "no limit", str(2**63 - 1)),
        ("log.retention.hours", "2 days", "48"),
        ("retention.bytes", "1 GB", "1000000000"),
        ("retention.bytes", "0.5GiB", "536870912"),
        ("log.roll.ms", "${env:ROLL}", "${env:ROLL}"),
        ("compression.type", "7 days", "7 days"),
    ],
)
def test_a_typed_value_is_converted(name, typed, value):
    assert stored(name, typed) == value


@pytest.mark.parametrize(
    ("name", "typed"),
    [
        ("retention.ms", "6M"),
        ("retention.ms", "1,5 days"),
        ("retention.ms", "0,500 s"),
        ("retention.ms", "1 GB"),
        ("retention.bytes", "1 G"),
        ("retention.bytes", "0.1 KiB"),
        ("log.retention.hours", "90 min"),
    ],
)
def test_an_unclear_or_inexact_value_is_refused(name, typed):
    with pytest.raises(ConsoleError, match=f"{name} cannot be '{typed}'"):
        stored(name, typed)


@given(
    st.sampled_from(["a.ms", "a.seconds", "a.minutes", "a.hours", "a.bytes"]),
    st.integers(1, 2**31),
    st.sampled_from([1, 60, 1000, 1024, 86_400_000, 2**30]),
)
def test_what_is_shown_can_be_typed_back(name, count, unit):
    value = str(count * unit)
    assert stored(name, meaning(name, value)) == value

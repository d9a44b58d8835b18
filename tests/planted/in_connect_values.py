"""Bugs that change values between a source and a sink."""

from tests.planted.bug import Bug

BUGS = (
    Bug(
        "microseconds stay behind",
        "A source sends its times in milliseconds, without the header that has the rest.",
        "connect/runtime/pipeline.py",
        "if digits := microseconds.headers_of(batch, key=key, value=value):",
        "if digits := None:",
        ("tests/connect/test_microseconds.py::test_any_header_converter_carries_a_bare_timestamp",),
    ),
    Bug(
        "microseconds need a schema",
        "A sink that reads JSON as text keeps only the milliseconds of a time.",
        "wire/micros_header.py",
        "changes[found.ordinal] = exact",
        "changes[found.ordinal] = found.text",
        (
            "tests/connect/test_microseconds.py::test_text_differs_from_the_topic_only_in_the_decimals",
        ),
    ),
)

"""The tidy rules cannot be met by cutting a comment, moving a field or using a certain word."""

import ast

import pytest

from tests.project import sizes
from tests.support.paths import REPOSITORY

SAMPLE = '''
class Sample:
    """An explanation
    of two lines."""
    LIMIT = 1
    __slots__ = ()
    moved_out = False
    declared: int

    def __init__(self):
        # A reason.
        self.first, self.second = 1, 2
        """Their meaning."""
        self.start()

    def start(self):
        self.late = self.first = other.foreign = self.only_read
'''


def test_a_field_counts_wherever_it_is_declared():
    (sample,) = ast.parse(SAMPLE).body
    assert sizes.fields(sample) == {"moved_out", "declared", "first", "second", "late"}


def test_explanations_and_a_constructors_fields_do_not_lengthen_a_function():
    code = sizes.code_lines(SAMPLE, tree := ast.parse(SAMPLE))
    assert sorted(code) == [2, 5, 6, 7, 8, 10, 12, 14, 16, 17]
    assert [sizes.function_lines(each, code) for each in tree.body[0].body[-2:]] == [2, 2]


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("src/barnabas/client/admin/blocking.py", True),
        ("src/barnabas/client/fetching/fetch_codec.py", True),
        ("src/barnabas/server/config/definitions.py", True),
        ("src/barnabas/wire/messages/fetch_request.py", True),
        ("src/barnabas/serialization/protobuf.py", False),
        ("src/barnabas/streams/topology/dsl/base.py", False),
        ("tools/generate_codecs.py", False),
    ],
)
def test_only_a_generators_mark_exempts_a_file(file, expected):
    assert sizes.is_generated((REPOSITORY / file).read_text("utf-8")) == expected

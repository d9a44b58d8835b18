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


@pytest.mark.parametrize(
    ("head", "method", "expected"),
    [
        ("@dataclass\nclass A", "@property\n def b(self): return self.a", set()),
        ("@dataclass\nclass A", "def __post_init__(self): self.a = 1", set()),
        ("@dataclass(frozen=True)\nclass A", "def b(self): return self.a", set()),
        ("class A(NamedTuple)", "def b(self): return self.a", set()),
        ("@dataclass\nclass A", "def b(self): self.a.append(1)", {"a"}),
        ("@dataclass\nclass A", "@property\n def b(self): self.a = 1", {"a"}),
        ("class A", "pass", {"a"}),
    ],
)
def test_only_a_record_without_behaviour_is_exempt(head, method, expected):
    (definition,) = ast.parse(f"{head}:\n a: int\n {method}").body
    assert sizes.fields(definition) == expected


def test_the_advice_for_a_further_field_works_only_with_a_reason():
    def faults(text, *fields):
        return sizes.faults("A", set(fields), *sizes.allowed_fields(text)["A"])

    assert "add `  + FIELD: why` under `1 A`" in faults("1 A", "old", "new")[0]
    listed = "1 A\n  + new: every method reads it"
    assert faults(listed, "old", "new") == []
    assert "has 3 fields" in faults(listed, "old", "new", "newer")[0]
    assert "no field new" in faults(listed, "old", "other")[0]
    with pytest.raises(AssertionError, match="a reason"):
        faults("1 A\n  + new:", "old", "new")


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

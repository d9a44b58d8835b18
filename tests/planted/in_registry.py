"""Bugs of the schema registry: an id for two schemas, and wrong verdicts of brokers."""

from tests.planted.bug import Bug

_STORE = "tests/registry/test_store.py::"
_VALIDATION = "tests/registry/test_validation.py::"

BUGS = (
    Bug(
        "a deleted id is reused",
        "A permanent deletion leaves only tombstones, so compaction frees the id.",
        "registry/decisions.py",
        "records = [_retire(each) for each in versions]",
        "records = []",
        (f"{_STORE}test_another_registrys_records_are_taken_over",),
    ),
    Bug(
        "an unreadable schema frees its id",
        "The registry goes on giving out ids after a record that it could not read.",
        "registry/topic_store.py",
        "if self._unreadable:",
        "if False:",
        (f"{_STORE}test_an_unreadable_record_blocks_changes_until_it_is_replaced",),
    ),
    Bug(
        "a new schema is refused",
        "A broker refuses an id without reading the topic of schemas to its end.",
        "server/schema_validation/validator.py",
        "if doubtful and not current and",
        "if False and",
        (f"{_VALIDATION}test_a_value_needs_an_id_of_its_subject",),
    ),
)

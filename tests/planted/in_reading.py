"""Bugs in SQL, `consume` and the console: what would give a wrong answer, or lose data unasked."""

from tests.planted.bug import Bug

SQL = "tests/sql/test_bounds_and_types.py::"

BUGS = (
    Bug(
        "one bound on the timestamp narrows every use of a topic",
        "A subquery without that bound misses records.",
        "sql/time_bounds.py",
        "covering(own, found.get(name, own))",
        "own",
        ("tests/sql/test_reading_once.py::test_bounds_on_unordered_timestamps_change_no_row",),
    ),
    Bug(
        "a query's time range ends at one offset",
        "One record of a wrong clock cuts off the rest of the range.",
        "sql/spools.py",
        "        if until.time_ms(now_ms) is None:\n",
        "        if True:\n",
        (SQL + "test_a_time_range_selects_exactly_its_records",),
    ),
    Bug(
        "consume's time range ends at one offset",
        "One record of a wrong clock cuts off the rest of the range.",
        "cli/records/reading.py",
        "        if until is None or self._times.high is not None:\n",
        "        if until is None:\n",
        (SQL + "test_a_time_range_selects_exactly_its_records",),
    ),
    Bug(
        "tiered bytes are not counted",
        "A smaller retention.bytes deletes tiered records without a question.",
        "client/admin/data_loss.py",
        "(0 if is_whole else replica.remote_size)",
        "0",
        ("tests/operations/apply/test_losses.py::test_records_in_tiered_storage_count",),
    ),
    Bug(
        "a prefix of Streams covers another application",
        "The application `watch` may read and delete the state of `watch-2`.",
        "operations/apply/rights.py",
        "foreign = [*others, *(",
        "foreign = [*(",
        (
            "tests/operations/apply/test_rights.py::test_the_authorizer_allows_what_generated_files_say_and_no_more",
        ),
    ),
    Bug(
        "apply on another machine replaces passwords",
        "Running programs are locked out.",
        "operations/apply/login_plan.py",
        "elif exists and program and not is_renewed:",
        "elif False:",
        (
            "tests/operations/apply/test_deployment.py::test_another_machine_replaces_no_password_unless_it_is_told_to",
        ),
    ),
    Bug(
        "a claim counts although another came first",
        "Two applications that apply at once both own a topic.",
        "operations/apply/owner_topic.py",
        "if change.revision == revision:",
        "if True:",
        (
            "tests/operations/apply/test_claims.py::test_generated_histories_of_several_files_follow_the_model",
        ),
    ),
    Bug(
        "apply ends the pause of a restore",
        "Restored records expire before they are read.",
        "operations/ownership.py",
        'return values.get(name) == "-1"',
        "return False",
        (
            "tests/operations/apply/test_owners.py::test_a_login_that_cannot_read_the_pause_does_not_end_it",
        ),
    ),
    Bug(
        "pruning ignores unreadable records",
        "A login without Read deletes connectors' topics.",
        "operations/ownership.py",
        "dict.fromkeys(topics, blind[0]) | used",
        "used",
        (
            "tests/operations/apply/test_owners.py::test_a_login_that_cannot_read_the_records_deletes_no_topic",
        ),
    ),
    Bug(
        "a first limit counts as no change",
        "A topic that kept its records for ever loses them without a question.",
        "client/admin/data_loss.py",
        "(before < 0 or after < before)",
        "after < before",
        (
            "tests/console/test_data_loss.py::test_declining_the_terminal_prompt_leaves_the_configs_unchanged",
        ),
    ),
)

"""Bugs in the tools for schemas: what would change a value or an id, or give a login away."""

from tests.planted.bug import Bug

COMMANDS = "tests/cli/schemas/test_commands.py::"

BUGS = (
    Bug(
        "an integer is rounded to fit a float",
        "produce writes 16777217 as 16777216.",
        "serialization/registry/from_json.py",
        "            if stored == value:\n",
        "            if True:\n",
        (
            "tests/cli/schemas/test_from_json.py::test_json_round_trips_through_protobuf_or_is_refused",
        ),
    ),
    Bug(
        "an import forgets the ids of deleted schemas",
        "The new registry gives an id that old records carry to another schema.",
        "cli/schemas/transfer.py",
        "            _retire(registry, context, max_id)\n",
        "            del context, max_id\n",
        (COMMANDS + "test_export_and_import_keep_everything",),
    ),
)

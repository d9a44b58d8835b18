"""Bugs in the deployment of Streams applications."""

from tests.planted.bug import Bug

DEPLOYMENT = "tests/streams/deployment/"

BUGS = (
    Bug(
        "commits leave no positions in the manifest",
        "After its offsets expire, an application adds its input to its state again.",
        "streams/deployment/deployer.py",
        "            if home\n",
        "            if False\n",
        (DEPLOYMENT + "test_positions.py::test_lost_offsets_neither_repeat_nor_skip_input",),
        "the totals are wrong",
    ),
    Bug(
        "a global table takes rows in the order of arrival",
        "After its topic has grown, a key keeps its older row.",
        "streams/global_state.py",
        "if spread else batch",
        "if False else batch",
        (
            "tests/streams/test_partitioning.py::test_a_global_table_has_the_later_row_of_a_key_that_has_moved",
        ),
        "old",
    ),
)

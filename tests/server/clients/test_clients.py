"""Each client's tour through the node."""

import pytest

from tests.interop.kafka import Node
from tests.interop.programs import PROGRAMS, Program

pytestmark = pytest.mark.interop


@pytest.mark.parametrize("program", PROGRAMS, ids=[program.name for program in PROGRAMS])
def test_each_client_completes_its_tour(each_node: Node, program: Program) -> None:
    assert program.tour(each_node, program.stops) == [f"ok {stop}" for stop in program.stops]

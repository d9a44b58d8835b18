"""What the console is given of a topology."""

from datetime import timedelta
from functools import partial
from operator import add

from barnabas.serialization import Json, String
from barnabas.streams import Processor, StreamsBuilder, TimeWindows, Topology
from barnabas.streams.overview import overview


def country(_key, order):
    return order["country"]


def pair(one, other):
    return one, other


class Enrich(Processor):
    def process(self, record):
        pass


def steps(topology):
    parts = overview(topology.plan("shop"), [])["subtopologies"]
    nodes = (node for part in parts for node in part["nodes"] if node["kind"] == "processor")
    return sorted((node["step"], *node["functions"]) for node in nodes)


def test_a_node_has_the_call_and_the_functions_that_made_it():
    builder = StreamsBuilder()
    orders = builder.stream("orders", key=String(), value=Json())
    is_big = lambda _, order: order["amount"] > 9  # noqa: E731
    grouped = orders.filter(is_big).drop_tombstones().group_by(partial(country))
    grouped.windowed_by(TimeWindows(timedelta(seconds=5), grace=timedelta(0))).reduce(add)
    orders.join(builder.table("people"), pair).process(Enrich).foreach_batch(print)
    assert steps(builder.build()) == [
        ("drop_tombstones",),
        ("filter", f"lambda at test_overview.py:{is_big.__code__.co_firstlineno}"),
        ("foreach_batch", "print"),
        ("group_by", "country"),
        ("join", "pair"),
        ("process", "Enrich"),
        ("reduce", "add"),
        ("repartition",),
        ("table",),
    ]


def test_a_processor_that_is_added_by_name_has_its_class():
    topology = Topology().add_source("in", "orders").add_processor("step", Enrich, "in")
    assert steps(topology) == [("add_processor", "Enrich")]

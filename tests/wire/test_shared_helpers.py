"""The small mechanisms that nodes, clients and tools share."""

import io

import pytest

from barnabas.host.subprocesses.protocol import frame, frames
from barnabas.metrics.prometheus import Sample, render
from barnabas.security.basic_auth import is_own_host
from barnabas.wire.addresses import format_address, is_loopback, parse_address


def test_a_name_that_only_looks_like_loopback_is_not_loopback():
    assert all(map(is_loopback, ["localhost", "127.0.0.1", "127.8.9.1", "::1"]))
    assert not any(map(is_loopback, ["127.example.com", "127.", "0.0.0.0", "::", "", None]))


def test_a_host_header_must_be_loopback_or_the_advertised_name():
    assert all(is_own_host(each, "Mine") for each in ["localhost:1", "[::1]:1", "MINE:1"])
    assert not any(is_own_host(each, "mine") for each in ["127.0.0.1.example", "[", "", "other"])
    assert not is_own_host("")


@pytest.mark.parametrize("host", ["kafka_1.example", "10.0.0.1", "::1", "fe80::1%eth0", "bücher"])
def test_a_formatted_address_parses_back(host):
    text = format_address(host, 9092)
    for spelling in (text, f"SASL_SSL://{text}/", text.removesuffix(":9092")):
        assert parse_address(spelling) == (host, 9092)


@pytest.mark.parametrize("text", ["", ":1", "h:", "h:0", "h:65536", "h:x", "h/x:1", "h:٣"])
def test_a_bad_address_is_refused(text):
    with pytest.raises(ValueError, match="use HOST:PORT"):
        parse_address(text)


def test_metrics_are_grouped_into_families_with_escaped_labels():
    samples = [Sample("a_total", {"k": 'x"\\\n'}, 1), Sample("b", {"k": 2}, 3)]
    assert render([*samples, Sample("a_total", {"k": "y"}, 2)]).splitlines() == [
        "# TYPE a_total counter",
        r'a_total{k="x\"\\\n"} 1',
        'a_total{k="y"} 2',
        "# TYPE b gauge",
        'b{k="2"} 3',
    ]


def test_a_frame_that_is_cut_short_is_dropped():
    first, last = frame(b"") + frame(b"one"), frame(b"two")
    for size in range(len(last)):
        assert list(frames(io.BytesIO(first + last[:size]))) == [b"", b"one"]

"""Syslog's formats and framing, and the source on loopback."""

import socket
from datetime import UTC, datetime

import pytest

from barnabas.connect.connectors.syslog_format import Framer, parse
from barnabas.connect.testing import SourceHarness
from tests.support.ports import free_port
from tests.support.waiting import eventually

NOW = datetime(2025, 1, 1, 0, 0, 5, tzinfo=UTC)


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (
            b"<34>Dec 31 23:59:58 web su[7]: it failed: twice\n",
            {
                "format": "rfc3164",
                "facility": "auth",
                "severity": "crit",
                "timestamp": datetime(2024, 12, 31, 23, 59, 58, tzinfo=UTC),
                "hostname": "web",
                "app_name": "su",
                "proc_id": "7",
                "message": "it failed: twice",
            },
        ),
        (b"<13>Jan  1 00:00:01 cron: go", {"hostname": None, "app_name": "cron", "message": "go"}),
        (b"<14>from Python\0", {"timestamp": None, "message": "from Python"}),
        (
            b'<165>1 2003-10-11T22:14:15.003+02:00 h app - ID47 [a@1 x="q\\"\\]" ip="1" ip="2"][b] '
            b"\xef\xbb\xbfhi",
            {
                "format": "rfc5424",
                "facility": "local4",
                "timestamp": datetime(2003, 10, 11, 20, 14, 15, 3000, UTC),
                "proc_id": None,
                "msg_id": "ID47",
                "structured_data": {"a@1": {"x": 'q"]', "ip": "1,2"}, "b": {}},
                "message": "hi",
            },
        ),
        (b"<14>1 - - - - - -", {"format": "rfc5424", "timestamp": None, "message": ""}),
        (b"<14>1 soon h a - - - x", {"format": "unknown", "message": "<14>1 soon h a - - - x"}),
        (b"<14>Feb 31 00:00:00 h x", {"format": "unknown", "severity": "info"}),
        (b"<999>caf\xe9", {"format": "unknown", "message": "<999>caf\\xe9"}),
    ],
)
def test_messages_are_parsed_into_fields(data, expected):
    fields = parse(data, NOW, UTC)
    assert {name: fields[name] for name in expected} == expected


@pytest.mark.parametrize("step", [1, 3, 1000])
def test_framing_does_not_depend_on_packets(step):
    stream = b"6 <1>a\nb<2>line\n\n14 <3>too long xx<4>too long also\n12 apples\n<5>last"
    framer = Framer(10)
    packets = [stream[at : at + step] for at in range(0, len(stream), step)]
    assert [message for packet in [*packets, b""] for message in framer.feed(packet)] == [
        (b"<1>a\nb", False),
        (b"<2>line", False),
        (b"<3>too lon", True),
        (b"<4>too lon", True),
        (b"12 apples", False),
        (b"<5>last", False),
    ]


def test_receives_udp_and_tcp():
    address, records = ("127.0.0.1", free_port()), []
    with SourceHarness("SyslogSource", {"topic": "t", "syslog.port": address[1]}) as source:
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.sendto(b"<14>1 - web app - - - by udp", address)
        with socket.create_connection(address) as tcp:
            tcp.sendall(b"<14>by tcp")
        eventually(lambda: records.extend(source.poll()) or len(records) == 2)
    assert {r.key: r.value["message"] for r in records} == {"web": "by udp", "127.0.0.1": "by tcp"}


@pytest.mark.parametrize(
    ("extra", "expected"),
    [
        ("2020", datetime(2020, 12, 26, 10, tzinfo=UTC)),
        ("UTC", datetime(2024, 12, 26, 10, tzinfo=UTC)),
        ("CET 2020:", datetime(2020, 12, 26, 9, tzinfo=UTC)),
        ("2020 -03:30", datetime(2020, 12, 26, 13, 30, tzinfo=UTC)),
    ],
)
def test_a_year_or_zone_after_the_time_is_not_the_host(extra, expected):
    fields = parse(f"<13>Dec 26 10:00:00 {extra} sw1 app: up".encode(), NOW, UTC)
    assert (fields["timestamp"], fields["hostname"], fields["message"]) == (expected, "sw1", "up")


@pytest.mark.parametrize("form", ["<13>1 {} h app - - - up", "<13>{} h app: up"])
@pytest.mark.parametrize(("digits", "kept"), [("789", True), ("001", True), ("000", False)])
def test_a_time_beyond_microseconds_is_also_kept_as_text(form, digits, kept):
    text = f"2024-12-26T11:00:00.123456{digits}+01:00"
    fields = parse(form.format(text).encode(), NOW, UTC)
    assert fields["timestamp"] == datetime(2024, 12, 26, 10, 0, 0, 123456, UTC)
    assert fields["structured_data"] == ({"__barnabas": {"timestamp": text}} if kept else None)

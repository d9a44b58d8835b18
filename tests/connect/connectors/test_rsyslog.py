"""rsyslog forwards to the syslog source in each format and framing."""

import os
import socket

import pytest

from barnabas.connect.testing import SourceHarness
from tests.interop import outside
from tests.interop.connectors.installed import running
from tests.interop.kafka import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

COUNT = 50
ACTIONS = {
    "udp-3164": 'protocol="udp" template="RSYSLOG_TraditionalForwardFormat"',
    "udp-5424": 'protocol="udp" template="RSYSLOG_SyslogProtocol23Format"',
    "tcp-3164": 'protocol="tcp" template="RSYSLOG_ForwardFormat"',
    "tcp-5424": 'protocol="tcp" template="RSYSLOG_SyslogProtocol23Format" TCP_Framing="octet-counted"',
}


def test_every_message_arrives_parsed(tmp_path):
    home, port, inlet = outside.RSYSLOG.need(), free_port(), free_port()
    [modules] = home.glob("usr/lib/*/rsyslog")
    lines = ['module(load="imtcp")', f'input(type="imtcp" address="127.0.0.1" port="{inlet}")']
    lines += [
        f'if $app-name == "{name}" then action(type="omfwd" target="127.0.0.1" port="{port}" {how})'
        for name, how in ACTIONS.items()
    ]
    (tmp_path / "conf").write_text("\n".join(lines) + "\n")
    arguments = [home / "usr/sbin/rsyslogd", "-n", "-iNONE", "-f", tmp_path / "conf", "-M", modules]
    libraries = ":".join(str(path.parent) for path in home.rglob("lib*.so.*"))
    records = []
    with (
        SourceHarness("SyslogSource", {"topic": "t", "syslog.port": port}) as source,
        running(arguments, tmp_path / "log", env=os.environ | {"LD_LIBRARY_PATH": libraries}),
        eventually(lambda: connected(inlet)) as sender,
    ):
        for n in range(COUNT):
            for name in ACTIONS:
                head = f'<165>1 2024-03-04T05:06:07Z web {name} 42 - [a@1 n="{n}"]'
                sender.sendall(f"{head} Köln: {n}\n".encode())
            eventually(lambda n=n: records.extend(source.poll()) or len(records) > 4 * n + 3)
    for name in ACTIONS:
        values = [record.value for record in records if record.value["app_name"] == name]
        assert [value["message"] for value in values] == [f"Köln: {n}" for n in range(COUNT)]
        fields = ("format", "facility", "severity", "hostname", "proc_id")
        assert [values[0][f] for f in fields] == [f"rfc{name[4:]}", "local4", "notice", "web", "42"]
        assert values[0]["timestamp"].strftime("%m-%d %H:%M:%S") == "03-04 05:06:07"
        assert values[0]["structured_data"] == ({"a@1": {"n": "0"}} if "5424" in name else None)


def connected(port):
    try:
        return socket.create_connection(("127.0.0.1", port))
    except ConnectionRefusedError:
        return None

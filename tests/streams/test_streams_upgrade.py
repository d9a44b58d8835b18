"""The state directory, changelogs and offsets that release 0.1.0 wrote keep their meaning."""

import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from barnabas.testing import Broker
from tests.stored.archives import extract
from tests.streams.running import read
from tests.streams.streams_upgrade import NODE, SHOPS, application, order_from_each_shop


@pytest.mark.parametrize("lost", ["second", "first"])
def test_counts_continue_after_a_repartition_of_keys_without_defaults(lost, tmp_path, caplog):
    with tarfile.open(Path(__file__).with_name("streams-0.1.0.tar.gz")) as archive:
        extract(archive, tmp_path)
    with Broker(NODE, directory=tmp_path / "node") as node:
        for count, run in enumerate(("first", "second"), 2):
            if run == lost:
                shutil.rmtree(tmp_path / "state")
            with application(node, tmp_path) as streams:
                found = order_from_each_shop(node, streams, 12 * count)
            assert found == [[count] * 12] * 2, "keys have left their state behind"
        totals = read(
            node, "totals", 3, lambda found: [*found.values()].count((3).to_bytes(8)) == 12
        )
        assert set(totals) == {b'{"name":"%s"}' % name.encode() for name in SHOPS}
        read(node, "copies", 3, lambda found: sum(b'"DE"' in each for each in found.values()) == 12)
    assert "streams reset" in caplog.text
    assert "restored from the start" not in caplog.text


@pytest.mark.slow
def test_the_advised_reset_gives_keys_their_defaults(tmp_path):
    with tarfile.open(Path(__file__).with_name("streams-0.1.0.tar.gz")) as archive:
        extract(archive, tmp_path)
    with Broker(NODE, directory=tmp_path / "node") as node:
        with application(node, tmp_path) as streams:
            order_from_each_shop(node, streams, 24)
        reset = ["streams", "reset", "shop", "--execute", "-b", node.bootstrap_servers]
        subprocess.run([sys.executable, "-m", "barnabas", *reset], check=True, timeout=110)
        with application(node, tmp_path) as streams:
            assert order_from_each_shop(node, streams, 36) == [[3] * 12] * 2
        read(node, "totals", 3, lambda found: sum(b'"DE"' in key for key in found) == 12)

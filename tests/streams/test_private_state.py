"""Stores hold the records of topics, so other accounts of the machine can't read them."""

import sys

import pytest

from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.testing import Broker
from tests.support.served import FAST


@pytest.mark.skipif(sys.platform == "win32", reason="it has no such modes")
@pytest.mark.parametrize(("before", "after"), [(None, 0o700), (0o755, 0o700), (0o750, 0o750)])
def test_the_state_directory_is_closed_to_other_accounts(tmp_path, before, after):
    own = tmp_path / "state" / "shop"
    own.parent.mkdir()
    own.parent.chmod(0o755)
    if before:
        own.mkdir()
        own.chmod(before)
    builder = StreamsBuilder()
    builder.stream("in").group_by_key().count()
    with Broker(FAST) as node:
        node.create_topic("in")
        settings = {"bootstrap_servers": node.bootstrap_servers, "state_dir": own.parent}
        KafkaStreams(builder.build(), application_id="shop", **settings).start().close()
    assert [each.stat().st_mode & 0o777 for each in (own.parent, own)] == [0o755, after]

"""A share group's settings come from its own configs, then from the node's."""

import pytest

from barnabas.server.config.groups import validate_group_configs
from barnabas.server.share.settings import DeliverySettings, delivery_settings
from barnabas.wire.errors import KafkaError
from tests.server.config.configs import broker_config


def test_defaults_overrides_and_limits():
    node = broker_config({"group.share.delivery.count.limit": "3"})
    unset = frozenset({"share.auto.offset.reset", "share.isolation.level"})
    assert delivery_settings(node, {}) == DeliverySettings(delivery_limit=3, unset=unset)
    own = {
        "share.record.lock.duration.ms": "999999",
        "barnabas.share.redelivery.delay.ms": "100",
        "barnabas.share.dead.letter.whole.record": "true",
    }
    assert delivery_settings(node, own) == DeliverySettings(
        lock_ms=60_000,
        delivery_limit=3,
        delay_ms=100,
        copy_record=True,
        copy_headers=True,
        unset=unset,
    )


@pytest.mark.parametrize(
    ("name", "good", "bad"),
    [
        ("barnabas.share.redelivery.delay.ms", "0", "-1"),
        ("barnabas.share.redelivery.delay.multiplier", "1.5", "NaN"),
        ("errors.deadletterqueue.topic.name", "dlq.t", "__consumer_offsets"),
    ],
)
def test_bad_values_are_refused_by_name(name, good, bad):
    validate_group_configs(broker_config({}), "g", {name: good})
    with pytest.raises(KafkaError, match=name):
        validate_group_configs(broker_config({}), "g", {name: bad})

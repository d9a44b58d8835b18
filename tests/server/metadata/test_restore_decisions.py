"""What the controller skips after its metadata was restored from a backup."""

import pytest

from barnabas.server.metadata.controller.restored import EPOCH_MARGIN, Floors, skip_ahead
from tests.server.metadata.cluster import after, broker, image_of, partition, topic


@pytest.mark.parametrize("seen_epoch", [0, 7, 5 * EPOCH_MARGIN])
def test_leader_epochs_pass_the_highest_one_that_a_broker_has_seen(seen_epoch):
    image = image_of(broker(1), *topic("t", bytes([1] * 16), [[1]]))
    floors = Floors(next_producer_id=3_000, leader_epoch=seen_epoch)
    skipped = after(image, skip_ahead(image, floors, lambda _: True))
    assert partition(skipped).leader_epoch >= seen_epoch + EPOCH_MARGIN, "an epoch may be repeated"
    assert skipped.producer_ids.next_producer_id > floors.next_producer_id
    assert not skip_ahead(skipped, floors, lambda _: True).records, "a second report skips again"

"""AlterPartition, and who may lead after a broker has lost its disk."""

import pytest

from barnabas.placement.steps import finish
from barnabas.server.metadata.controller.balancing import elect_unclean
from barnabas.server.metadata.controller.broker_changes import (
    fence_broker,
    replace_incarnation,
    unfence_broker,
)
from barnabas.server.metadata.controller.isr_changes import alter_partition
from barnabas.server.metadata.record_types import PartitionChangeRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)
from tests.server.metadata.cluster import (
    after,
    broker,
    directory,
    image_of,
    partition,
    replayed,
    settings,
    topic,
)

ID = bytes([7] * 16)
IMAGE = image_of(
    *map(broker, (1, 2, 3, 5)),
    broker(4, fenced=True),
    *topic("t", ID, [[1, 2, 3, 4]], isr=[1, 2]),
    PartitionChangeRecord(0, ID, leader=1),
)


def proposal(isr, *, index=0, leader_epoch=1, partition_epoch=1, recovery=0, stale=None):
    members = [BrokerState(each, 1 if each == stale else 100 + each) for each in isr]
    return PartitionData(index, leader_epoch, [], members, recovery, partition_epoch)


def alter(*proposals, image=IMAGE, sender=1, topic_id=ID, minimum="1"):
    request = AlterPartitionRequest(sender, 100 + sender, [TopicData(topic_id, list(proposals))])
    decision = alter_partition(image, settings(minimum=minimum), request)
    return after(image, decision), decision.response.topics[0].partitions


def test_an_expansion_returns_the_new_state():
    image, (answer,) = alter(proposal([1, 2, 3]))
    assert partition(image).isr == (1, 2, 3)
    assert (answer.error_code, answer.isr, answer.leader_epoch, answer.partition_epoch) == (
        ErrorCode.NONE, [1, 2, 3], 1, 2,
    )  # fmt: skip


def test_version_2_works_without_broker_epochs():
    image, _ = alter(PartitionData(0, 1, [1, 3], [], 0, 1))
    assert partition(image).isr == (1, 3)


def test_a_shrink_below_the_minimum_makes_eligible_leaders():
    image, _ = alter(proposal([1]), minimum="2")
    assert (partition(image).isr, partition(image).elr) == ((1,), (2,))


@pytest.mark.parametrize(
    ("asked", "options", "code"),
    [
        (proposal([1]), {"topic_id": bytes([8] * 16)}, ErrorCode.UNKNOWN_TOPIC_ID),
        (proposal([1], index=1), {}, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (proposal([1], leader_epoch=2), {}, ErrorCode.NOT_CONTROLLER),
        (proposal([1], partition_epoch=2), {}, ErrorCode.NOT_CONTROLLER),
        (proposal([1], leader_epoch=0), {}, ErrorCode.FENCED_LEADER_EPOCH),
        (proposal([1, 2]), {"sender": 2}, ErrorCode.INVALID_REQUEST),
        (proposal([1], partition_epoch=0), {}, ErrorCode.INVALID_UPDATE_VERSION),
        (proposal([]), {}, ErrorCode.INVALID_REQUEST),
        (proposal([2]), {}, ErrorCode.INVALID_REQUEST),
        (proposal([1, 1]), {}, ErrorCode.INVALID_REQUEST),
        (proposal([1, 5]), {}, ErrorCode.INVALID_REQUEST),
        (proposal([1], recovery=1), {}, ErrorCode.INVALID_REQUEST),
        (proposal([1], recovery=9), {}, ErrorCode.INVALID_REQUEST),
        (proposal([1, 2, 4]), {}, ErrorCode.INELIGIBLE_REPLICA),
        (proposal([1, 2, 3], stale=3), {}, ErrorCode.INELIGIBLE_REPLICA),
    ],
)
def test_an_invalid_isr_change_is_refused_and_changes_nothing(asked, options, code):
    image, (answer,) = alter(asked, **options)
    assert answer.error_code == code
    assert partition(image) == partition(IMAGE)


def test_a_stale_broker_epoch_fails_the_whole_request():
    with pytest.raises(KafkaError) as raised:
        alter_partition(IMAGE, settings(), AlterPartitionRequest(1, 7))
    assert raised.value.code == ErrorCode.STALE_BROKER_EPOCH


def test_a_partition_changes_once_in_a_request():
    image, answers = alter(proposal([1]), proposal([1, 2, 3]))
    assert [each.error_code for each in answers] == [0, ErrorCode.INVALID_UPDATE_VERSION]
    assert partition(image).isr == (1,)


def test_the_last_step_of_a_reassignment_elects_another_leader():
    moving = PartitionChangeRecord(0, ID, removing_replicas=[1], adding_replicas=[3])
    image, (answer,) = alter(
        proposal([1, 2, 3], partition_epoch=2), image=replayed(IMAGE, [moving])
    )
    assert answer.error_code == ErrorCode.NEW_LEADER_ELECTED
    assert (partition(image).leader, partition(image).replicas) == (2, (2, 3, 4))


def test_a_replica_that_a_reassignment_removes_is_no_eligible_leader():
    moving = PartitionChangeRecord(0, ID, removing_replicas=[1], adding_replicas=[3])
    last_step = proposal([1, 3], partition_epoch=2)
    image, _ = alter(last_step, image=replayed(IMAGE, [moving]), minimum="2")
    found = partition(image)
    assert (found.replicas, found.isr, found.elr) == ((2, 3, 4), (3,), (2,))


def test_fast_fencing_holds_no_unclean_election():
    image, unclean = alter(proposal([1]))[0], settings(unclean="true")
    assert partition(replayed(image, fence_broker(image, unclean, 1))).leader == 2
    image = replayed(image, fence_broker(image, unclean._replace(holds_unclean=lambda _: True), 1))
    assert partition(image).leader == -1
    assert partition(after(image, finish(elect_unclean(image, unclean)))).leader == 2


@pytest.mark.parametrize("fenced_first", [False, True])
@pytest.mark.parametrize(("disk", "leader"), [(1, 1), (9, -1)])
def test_the_last_leader_leads_again_only_with_its_disk(fenced_first, disk, leader):
    image = alter(proposal([1]))[0]
    if fenced_first:
        image = replayed(image, fence_broker(image, settings(), 1))
    records = replace_incarnation(image, settings(), 1, clean=False, directories=[directory(disk)])
    again = broker(1, fenced=True)
    again.log_dirs = [directory(disk)]
    placed = PartitionChangeRecord(0, ID, directories=[directory(n) for n in (disk, 2, 3, 4)])
    image = replayed(image, [*records, again, placed])
    image = replayed(image, unfence_broker(image, settings(), 1))
    assert partition(image).leader == leader
    if leader < 0:
        image = after(image, finish(elect_unclean(image, settings(unclean="true"))))
        assert partition(image).leader == 2

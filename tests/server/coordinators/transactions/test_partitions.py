"""AddPartitionsToTxn, rule by rule."""

import pytest

from barnabas.server.coordinators.transactions.transaction import TxnState
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.transactions.harness import BUMPING, PLAIN, START_MS, Harness, Who

NONE = ErrorCode.NONE
BOTH = pytest.mark.parametrize("verify", [False, True])


@BOTH
def test_an_unknown_transactional_id_or_wrong_producer_id_is_refused(verify: bool) -> None:
    d = Harness()
    assert d.add(Who(1, 0), verify=verify) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING]
    who = d.begin()
    other = Who(who.id + 1, 0)
    assert d.add(other, verify=verify) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING]


@BOTH
def test_an_empty_transactional_id_is_refused(verify: bool) -> None:
    assert Harness().add(Who(1, 0), name="", verify=verify) == [ErrorCode.INVALID_REQUEST]


@BOTH
@pytest.mark.parametrize("epoch", [0, 2])
def test_another_epoch_is_fenced(verify: bool, epoch: int) -> None:
    d = Harness()
    d.begin()
    who = d.begin()
    wrong = Who(who.id, epoch)
    assert d.add(wrong, verify=verify) == [ErrorCode.PRODUCER_FENCED]


@BOTH
@pytest.mark.parametrize("commit", [False, True])
def test_while_the_former_transaction_is_prepared_the_producer_waits(
    verify: bool, commit: bool
) -> None:
    d = Harness()
    who = d.begin()
    d.add(who)
    answer = d.end(who, commit=commit)
    after = Who(answer.producer_id, answer.producer_epoch)
    assert d.add(after, verify=verify) == [ErrorCode.CONCURRENT_TRANSACTIONS]
    d.send()
    assert d.add(after) == [NONE]


def test_the_first_partition_begins_the_transaction() -> None:
    d = Harness()
    who = d.begin()
    d.advance(50)
    assert d.add(who, ("t", 1), ("u", 0)) == [NONE, NONE]
    assert d.state() is TxnState.ONGOING
    assert d.transaction().start_ms == START_MS + 50
    d.advance(50)
    d.add(who, ("t", 2))
    assert d.transaction().start_ms == START_MS + 50
    assert d.transaction().updated_ms == START_MS + 100
    d.reload()
    assert list(d.transaction().partitions) == [("t", 1), ("t", 2), ("u", 0)]


def test_partitions_already_in_the_transaction_are_not_written_again() -> None:
    d = Harness()
    who = d.begin()
    d.add(who, ("t", 0), ("t", 1))
    written = len(d.log)
    assert d.add(who, ("t", 1)) == [NONE]
    assert len(d.log) == written


def test_the_next_transaction_begins_without_the_partitions_of_the_last() -> None:
    d = Harness()
    who = d.begin()
    d.add(who, ("t", 0))
    after = d.ended(who)
    d.add(after, ("t", 1))
    assert list(d.transaction().partitions) == [("t", 1)]


def test_verification_reports_each_partition_and_adds_none() -> None:
    d = Harness()
    who = d.begin()
    d.add(who, ("t", 0))
    written = len(d.log)
    codes = d.add(who, ("t", 0), ("t", 1), verify=True)
    assert codes == [NONE, ErrorCode.TRANSACTION_ABORTABLE]
    assert len(d.log) == written


def test_verification_outside_of_a_transaction_finds_nothing() -> None:
    d = Harness()
    assert d.add(d.begin(), verify=True) == [ErrorCode.TRANSACTION_ABORTABLE]


@pytest.mark.parametrize("version", [PLAIN, BUMPING])
def test_the_record_stores_the_clients_transaction_version(version: int) -> None:
    d = Harness()
    d.add(d.begin(), version=version)
    assert d.transaction().client_version == version

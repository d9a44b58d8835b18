"""A refused login is never a record's failure."""

import pickle

import pytest

from barnabas import AdminError, AuthenticationFailed, CannotConnect, Reject, Retry, sync
from barnabas.client.processing import failures, processor
from barnabas.client.share import processor as share_processor
from barnabas.security.errors import is_refused_login
from barnabas.serialization import RegistryError
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode
from tests.client.share.jobs import Queue
from tests.server.security.secured import client, node

REFUSED = AuthenticationFailed("wrong password")


def caused(error, cause, link="__cause__"):
    setattr(error, link, cause)
    return error


ERRORS = [
    REFUSED,
    caused(Reject("any error"), REFUSED),
    caused(ValueError(), caused(KeyError(), REFUSED), "__context__"),
    ExceptionGroup("tasks", [ValueError(), REFUSED]),
    pickle.loads(pickle.dumps(AdminError({"a": CannotConnect(), "b": REFUSED}, {}))),
    pickle.loads(pickle.dumps(RegistryError("unauthorized", status=401))),
]


@pytest.fixture(scope="module")
def broker():
    with Broker() as broker:
        yield broker


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    for module in (processor, share_processor):
        monkeypatch.setattr(module, "OUTAGE_PAUSE_MS", 1)


def failing(errors, done):
    def handle(event):
        if errors:
            raise errors.pop()
        done.append(event)

    return handle


def test_only_a_refused_login_counts():
    assert all(map(is_refused_login, ERRORS))
    cycle = ValueError()
    hidden = caused(caused(ValueError(), REFUSED, "__context__"), None)  # raise ... from None
    others = CannotConnect(), RegistryError("", status=409), caused(cycle, cycle), hidden, None
    assert not any(map(is_refused_login, others))


@pytest.mark.parametrize("dead_letter", ["letters", None])
def test_a_consumer_repeats_the_record(broker, dead_letter):
    queue, done, reported = Queue(broker, 1), [], []
    with sync.Consumer(queue.name, queue.settings, group_id=f"of-{queue.name}") as consumer:
        consumer.process(
            failing(ERRORS.copy(), done),
            retry=Retry(attempts=1),
            dead_letter=dead_letter,
            on_error=lambda *report: reported.append(report),
            until_end=True,
        )
    assert ([each.value for each in done], reported) == ([b"0"], [])


def test_a_worker_repeats_the_job(broker):
    queue, errors, done, reported = Queue(broker, 1), ERRORS.copy(), [], []
    with queue.consumer() as worker:

        def handle(job):
            failing(errors, done)(job)
            worker.stop_processing()

        worker.process(handle, on_error=lambda *report: reported.append(report))
    assert ([each.delivery_count for each in done], reported) == ([1], [])


def test_lasting_refusals_end_process_with_the_record_still_to_do(broker, monkeypatch):
    monkeypatch.setattr(failures, "LOGIN_PATIENCE_MS", 0)
    queue = Queue(broker, 1)
    group = {"group_id": f"of-{queue.name}"}
    consumer = sync.Consumer(queue.name, queue.settings, **group)
    with consumer, pytest.raises(AuthenticationFailed):
        consumer.process(failing([REFUSED], []), dead_letter="letters")
    with sync.Consumer(queue.name, queue.settings, **group) as consumer:
        assert len(list(consumer.events(until_end=True))) == 1
    with queue.consumer() as worker, pytest.raises(AuthenticationFailed):
        worker.process(failing([REFUSED], []))
    with queue.consumer() as worker:
        assert next(iter(worker)).delivery_count == 1


def test_only_refusals_of_one_record_are_a_series():
    refusals = failures.Refusals()
    met = (0, 0), (0, 29_000), (1, 60_000), (0, 1_000_000), (2, 1_100_000), (0, 1_120_000)
    lasting = [refusals.is_lasting(("t", 0, offset), now_ms) for offset, now_ms in met]
    assert lasting == [False, False, False, False, False, True]


def test_one_refusing_bootstrap_address_is_not_blamed_for_later_failures():
    with Broker(node("SASL_SSL")) as secured, Broker() as plain:
        plain.create_topic("t")
        plain.faults.fail("Produce", ErrorCode.NOT_ENOUGH_REPLICAS)
        both = f"{client(secured)['bootstrap.servers']},{plain.bootstrap_servers}"
        with sync.Producer(bootstrap_servers=both, retries=0, enable_idempotence=False) as producer:
            assert producer.send("t", b"x").exception().__cause__.code.name == "NOT_ENOUGH_REPLICAS"


def test_each_failure_of_a_refused_producer_has_the_cause():
    with Broker(node("SASL_SSL")) as broker:
        broker.create_topic("t")
        with sync.Admin(client(broker)) as admin:
            admin.alter_user_scram_credentials({"ann": "old"})
            login = client(broker, "ann", sasl_mechanism="SCRAM-SHA-512", sasl_password="old")
            times = {"delivery_timeout_ms": 3000, "request_timeout_ms": 2500}
            producer = sync.Producer(login, batch_size=1, **times)
            producer.send("t", b"x").result()
            admin.alter_user_scram_credentials({"ann": "new"})
        broker.restart()
        with producer:
            sent = [producer.send("t", b"x") for _ in range(8)]
            assert all(is_refused_login(each.exception()) for each in sent)

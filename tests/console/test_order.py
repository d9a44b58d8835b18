"""Pages list each record once, and timestamps that are out of order hide no partition."""

from itertools import count
from random import Random

import pytest

from barnabas.admin import NewTopic
from barnabas.console.records import Browse, Browser
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker

pytestmark = pytest.mark.slow
START, DAY = 1_700_000_000_000, 86_400_000
NUMBERS = count()
ANY_TIME = {"message.timestamp.after.max.ms": str(2**63 - 1)}


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        yield running


def written(broker, history, in_transactions=False):
    """Write (partition, timestamp) pairs, and return a function that yields pages of them."""
    topic, settings = f"t{next(NUMBERS)}", {"bootstrap.servers": broker.bootstrap_servers}
    ends = {(topic, p): 0 for p in range(1 + max(p for p, _ in history))}
    with Admin(settings) as admin:
        admin.create_topics([NewTopic(topic, len(ends), configs={"retention.ms": "-1"} | ANY_TIME)])
    with Producer(settings | ({"transactional.id": topic} if in_transactions else {})) as producer:
        if in_transactions:
            producer.init_transactions()
            producer.begin_transaction()
        for n, (partition, timestamp) in enumerate(history):
            value = b'{"n": %d, "rare": %d}' % (n, n % 7)
            producer.send(topic, value, partition=partition, timestamp_ms=timestamp)
            ends[topic, partition] += 1
        if in_transactions:
            producer.commit_transaction()
            ends = {name: end + 1 for name, end in ends.items()}

    def pages(**options):
        browser, request = Browser(settings, None), Browse(topic, columns=["n"], **options)
        for _ in range(len(history) + 1):
            page = browser.page(request, dict.fromkeys(ends, 0), ends)
            assert len(page["records"]) <= request.limit
            yield [int(each["cells"][0]) for each in page["records"]]
            if (cursor := page["cursor"]) is None:
                return
            request.cursor = cursor
        pytest.fail("the pages do not end")

    return pages


def steady(size, partitions=3):
    return [(n % partitions, START + 1000 * n) for n in range(size)]


@pytest.mark.parametrize("kind", ["sorted", "random", "runs", "equal"])
def test_each_record_comes_once_in_the_order_of_its_partition(broker, seed, kind):
    draw, history, shift = Random(seed), [], 0
    partitions = draw.randint(2, 6)
    for n in range(240):
        if kind == "runs" and draw.random() < 0.05:
            shift = draw.choice([0, 0, -DAY, DAY, 2**63 - 1 - START - 240])
        odd = {"random": draw.randrange(-300, 300), "equal": -n}.get(kind, shift)
        history.append(
            (min(draw.randrange(partitions), draw.randrange(partitions)), START + n + odd)
        )
    pages = written(broker, history)
    for start, step in (("", -1), ("beginning", 1)):
        for where, limit in (("", draw.randint(8, 70)), ("rare = 0", draw.randint(1, 9))):
            listed = [n for page in pages(start=start, where=where, limit=limit) for n in page][
                ::step
            ]
            assert sorted(listed) == list(range(0, 240, 7 if where else 1))
            for partition in range(partitions):
                own = [n for n in listed if history[n][0] == partition]
                assert own == sorted(own)
            assert kind != "sorted" or listed == sorted(listed)


@pytest.mark.parametrize("shift", [-DAY, DAY, 36_500 * DAY])
def test_one_odd_timestamp_moves_no_other_record(broker, seed, shift):
    last = [299] if shift < 0 else []
    for odd in [0, Random(seed).randrange(290), 280, *last]:
        history = steady(300)
        history[odd] = odd % 3, history[odd][1] + shift
        pages = written(broker, history)
        for start, step in (("", -1), ("beginning", 1)):
            listed = [n for page in pages(start=start) for n in page if n != odd]
            assert listed[::step] == [n for n in range(300) if n != odd], (odd, start)


@pytest.mark.parametrize("replayed", [1, 2, 20, 55, 400])
@pytest.mark.parametrize("partitions", [3, 40])
def test_the_first_page_has_the_end_of_a_replay(broker, replayed, partitions):
    history = steady(600, partitions) + [
        (599 % partitions, START - DAY + n) for n in range(replayed)
    ]
    assert len(history) - 1 in next(written(broker, history)())


def test_a_search_finds_the_newest_match_behind_an_old_one(broker):
    pages = written(broker, [*steady(903), (2, START - DAY)])
    assert next(pages(where="rare = 0", limit=4)) == [903, 896, 889, 882]


@pytest.mark.parametrize(("odd", "shift"), [((21, 42), -DAY), ((21,), DAY)])
def test_odd_timestamps_among_few_matches_move_no_other_match(broker, odd, shift):
    """The matches in partition 0 are 0, 21 and 42. Between them are records that don't match."""
    history = [(p, at + shift * (n in odd)) for n, (p, at) in enumerate(steady(60))]
    pages = written(broker, history)
    for start, step in (("", -1), ("beginning", 1)):
        listed = [n for page in pages(start=start, where="rare = 0") for n in page if n not in odd]
        assert listed[::step] == [n for n in range(0, 60, 7) if n not in odd]


@pytest.mark.parametrize("in_transactions", [False, True])
def test_an_idle_partition_stays_behind(broker, in_transactions):
    """Neither its first record's timestamp nor its transaction marker's is a sign of a replay."""
    idle = [(2, START + DAY * (not in_transactions))] + [(2, START - DAY + n) for n in range(99)]
    pages = written(broker, idle + steady(200, 2), in_transactions)
    assert next(pages()) == list(range(299, 249, -1))

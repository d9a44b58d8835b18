"""What happens to a blocking consumer's whole program: it forks, it is interrupted."""

import subprocess
import sys
import textwrap

import pytest

from barnabas.sync import Producer
from tests.support.served import Served

pytestmark = pytest.mark.processes

PROGRAM = """
import os, signal, sys, threading
from barnabas.client.errors import ClientError
from barnabas.sync import Consumer

topic = sys.argv[2]
options = dict(
    bootstrap_servers=sys.argv[1], auto_offset_reset="earliest", group_id=topic, enable_auto_commit=True
)
{}
"""


def run(node: Served, topic: str, body: str, records: int = 10) -> list[str]:
    """The lines that a program printed which reads `topic`, with so many records in it."""
    node.create_topic(topic)
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        producer.send_many(topic, [b"%d" % number for number in range(records)])
    code = PROGRAM.format(textwrap.dedent(body))
    command = [sys.executable, "-c", code, node.bootstrap_servers, topic]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.slow
def test_a_forked_process_cannot_use_its_parents_consumer(node: Served) -> None:
    body = """
    def refused(call):
        try:
            call()
        except ClientError as error:
            return "make a new one" in str(error)

    with Consumer(topic, **options) as consumer:
        events = iter(consumer)
        assert next(events).value == b"0"  # the others are here, too
        child = os.fork()
        if not child:
            calls = (lambda: next(events), consumer.get_many, consumer.commit, consumer.assignment)
            told = [refused(call) for call in calls]
            consumer.close()
            with Consumer(**{**options, "group_id": None}) as own:
                own.assign([(topic, 0)])
                told.append(next(iter(own)).value == b"0")
            os._exit(0 if told == [True] * 5 else 1)
        print(os.waitpid(child, 0)[1])
        print(*(int(next(events).value) for _ in range(9)))
    """
    assert run(node, "forked", body) == ["0", "1 2 3 4 5 6 7 8 9"]


def test_ctrl_c_in_a_loop_leaves_the_current_event_to_the_next_consumer(node: Served) -> None:
    body = """
    def interrupt_when_all_is_committed(consumer):
        # The last one counts once the loop has asked for another: then it waits.
        while consumer.committed((topic, 0))[topic, 0].offset != 10:
            pass
        os.kill(os.getpid(), signal.SIGINT)

    try:
        with Consumer(topic, **options) as consumer:
            for event in consumer:
                if event.value == b"5":
                    os.kill(os.getpid(), signal.SIGINT)
                    threading.Event().wait()
    except KeyboardInterrupt:
        print("in the loop")
    seen = []
    try:
        with Consumer(topic, **options, auto_commit_interval_ms=10) as consumer:
            watch = threading.Thread(target=interrupt_when_all_is_committed, args=(consumer,))
            watch.start()
            for event in consumer:
                seen.append(int(event.value))
    except KeyboardInterrupt:
        print("waiting", *seen)
    """
    assert run(node, "interrupted", body) == ["in the loop", "waiting 5 6 7 8 9"]


@pytest.mark.slow
def test_ctrl_c_during_process_commits_the_handled_records(node: Served) -> None:
    body = """
    done = []

    def work(event):
        if event.value == b"100":
            os.kill(os.getpid(), signal.SIGINT)
        done.append(int(event.value))

    try:
        with Consumer(topic, **options) as consumer:
            consumer.process(work, concurrency=1, order="partition")
    except KeyboardInterrupt:
        assert done == list(range(len(done)))
        with Consumer(topic, **options) as consumer:
            print(len(done) > 100, consumer.committed((topic, 0))[topic, 0].offset == len(done))
    """
    assert run(node, "handlers", body, records=5_000) == ["True True"]

"""The client in real programs: forks, exits, signals, frozen clocks, other platforms, misuse."""

import asyncio
import pickle
import subprocess
import sys
import textwrap

import pytest

import barnabas
from barnabas.client import open_consumers
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.producer.settings import producer_settings
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode, UnsupportedVersion

pytestmark = [pytest.mark.processes, pytest.mark.slow]

HEAD = "import os, sys\nS, T = {'bootstrap_servers': sys.argv[1]}, sys.argv[2]\n"
IMPORT = "from barnabas.sync import Consumer, Producer\n"


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        yield running


@pytest.fixture
def run(broker, tmp_path):
    """Runs a program; returns its output and how many records its topic has."""
    topic = tmp_path.name
    broker.create_topic(topic)

    def run(code, first="", status=0, said=""):
        path = tmp_path / "program.py"
        path.write_text(HEAD + textwrap.dedent(first) + IMPORT + textwrap.dedent(code))
        command = [sys.executable, path, f"localhost:{broker.port}", topic]
        done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
        assert done.returncode == status, done.stderr
        assert said in done.stderr if said else not done.stderr
        with Consumer(bootstrap_servers=broker.bootstrap_servers) as consumer:
            return done.stdout.strip(), consumer.end_offsets((topic, 0))[topic, 0]

    return run


@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_a_multiprocessing_child_delivers_at_its_end(run, method):
    program = f"""
        import multiprocessing, warnings
        warnings.simplefilter("ignore")
        producer = Producer(linger_ms=60_000, **S)
        def work():
            producer.send(T, b"x")
        if __name__ == "__main__":
            child = multiprocessing.get_context("{method}").Process(target=work)
            child.start()
            child.join()
    """
    assert run(program) == ("", 1)


def test_a_fork_in_c_gets_a_producer_of_its_own(run):
    program = """
        import ctypes, time
        producer, consumer = Producer(**S), Consumer(**S)
        producer.send(T, b"parent").result()
        time.sleep(0.2)  # no other thread waits for the GIL: C would leave that to its caller
        if ctypes.PyDLL(None).fork() == 0:
            producer.send(T, b"child")
            try:
                consumer.get_many()
            except Exception as error:
                print("forked" in str(error), flush=True)
            os._exit(0)
        os.wait()
    """
    assert run(program) == ("True", 2)


def test_forked_children_exit_cleanly_and_leave_the_parent_working(run):
    program = """
        import warnings
        from barnabas.sync import Admin, ShareConsumer
        warnings.simplefilter("ignore")
        def child(work):
            if not (pid := os.fork()):
                work()
                sys.exit(0)
            return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        producer, admin = Producer(**S), Admin(**S)
        consumer, queue = Consumer(T, group_id=T, **S), ShareConsumer(T, group_id="queue", **S)
        statuses = [child(int), child(lambda: producer.send(T, b"child"))]
        assert next(iter(consumer)).value == b"child" and T in admin.list_topics()
        producer.send(T, b"parent").result()
        for client in (producer, admin, consumer, queue):
            client.close()
        print(*statuses, child(int), child(lambda: Producer(**S).send(T, b"new")))
    """
    assert run(program) == ("0 0 0 0", 3)


@pytest.mark.parametrize(
    "reading", ["for event in consumer: work(event)", "consumer.process(work)"]
)
def test_a_consumer_in_a_daemon_thread_commits_and_leaves_at_exit(run, broker, tmp_path, reading):
    program = f"""
        import threading
        with Producer(**S) as producer:
            producer.send_many(T, [b"x"] * 3, keys=[b"k"] * 3)
        last = threading.Event()
        def work(event):
            if event.offset == 2:
                last.set()
                threading.Event().wait()
        def read():
            consumer = Consumer(T, group_id=T, auto_offset_reset="earliest", **S)
            {reading}
        threading.Thread(target=read, daemon=True).start()
        last.wait()
    """
    run(program)
    name = tmp_path.name
    with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        assert not admin.describe_groups([name])[name].members
        if "for" in reading:
            assert admin.list_consumer_group_offsets([name])[name][name, 0].offset == 2


@pytest.mark.parametrize("kept", ["producer = ", ""])
def test_a_program_whose_records_were_refused_fails(run, kept):
    first = "import atexit\natexit.register(print, 'last')\n"
    program = f"({kept.replace('=', ':=')}Producer(max_request_size=9_000_000, **S)).send(T, bytes(2_000_000))"
    assert run(program, first, 120, "1 record was not delivered") == ("last", 0)


def test_a_consumer_does_not_commit_at_exit_after_records_were_lost(run, broker, tmp_path):
    program = """
        producer = Producer(max_request_size=9_000_000, **S)
        producer.send_many(T, [b"x"] * 2).result()
        options = {"auto_offset_reset": "earliest", "auto_commit_interval_ms": 600_000}
        consumer = Consumer(T, group_id=T, **options, **S)
        for event in consumer.events(until_end=True):
            producer.send(T, bytes(2_000_000))
    """
    run(program, status=120, said="not delivered")
    name = tmp_path.name
    with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        assert not admin.list_consumer_group_offsets([name])[name]


def test_exit_handlers_can_still_commit(run):
    first = """
        import atexit
        atexit.register(lambda: (consumer.commit({(T, 0): 0}), print("committed")))
    """
    program = "consumer = Consumer(group_id=T, **S)\nconsumer.assign([(T, 0)])"
    assert run(program, first) == ("committed", 0)


def test_consumers_share_one_wait_at_exit(monkeypatch):
    now_ms = [0]

    class Hanging:
        def join(self, timeout_s):
            now_ms[0] += timeout_s * 1000

    monkeypatch.setattr(open_consumers, "monotonic_ms", lambda: now_ms[0])
    monkeypatch.setattr(open_consumers, "_open", {})
    monkeypatch.setattr(open_consumers, "_closing", [Hanging()] * 3)
    open_consumers._close_all()
    assert now_ms == [open_consumers.EXIT_WAIT_MS]


CLIENTS = """
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Admin, ShareConsumer

class Service:
    def __init__(self, client, *calls):
        self.client, self.calls = client, calls

    def __del__(self):
        for call in self.calls:
            getattr(self.client, call)()
        print("ended")

def producer():
    made = Producer(**S)
    made.send(T, b"1").add_done_callback(id)
    return made

def streams():
    builder = StreamsBuilder()
    builder.stream(T).foreach(print)
    folder = os.path.dirname(sys.argv[0])
    return KafkaStreams(builder.build(), application_id=T, state_dir=folder, **S).start()
"""


@pytest.mark.release
@pytest.mark.parametrize(
    "client",
    [
        "producer(), 'flush'",
        "Admin(**S)",
        "Consumer(T, group_id=T, **S)",
        "ShareConsumer(T, group_id=T, **S)",
        "streams()",
    ],
    ids=lambda text: text.partition("(")[0],
)
def test_flush_and_close_in_a_finalizer_let_the_program_exit(run, client):
    found = run(f"{CLIENTS}\nservice = Service({client}, 'close')")
    assert found == ("ended", int("producer" in client))


@pytest.mark.release
@pytest.mark.parametrize("call", ["made.send(T, b'2')", "made.partitions_for(T)", "Admin(**S)"])
def test_other_calls_in_a_finalizer_fail_at_exit_and_do_not_hang(run, call):
    late = f"Service.__del__ = lambda self: (lambda made: {call})(self.client)"
    assert run(f"{CLIENTS}\n{late}\nservice = Service(producer())", said="Exception ignored") == (
        "",
        1,
    )


def test_exit_handlers_can_still_send(run):
    first = """
        import atexit
        atexit.register(lambda: producer.send(T, b"last"))
    """
    assert run("producer = Producer(linger_ms=60_000, **S)\nproducer.send(T, b'x')", first) == (
        "",
        2,
    )


def test_close_in_a_signal_handler_returns_and_commits_no_unfinished_event(run, broker, tmp_path):
    program = """
        import itertools, signal
        with Producer(**S) as producer:
            producer.send_many(T, [b"x"] * 3)
        for kind in (Consumer, Producer):
            for place in itertools.count(0, 7):
                if kind is Consumer:
                    client = Consumer(group_id=T, **S)
                    client.assign({(T, 0): 0})
                    client.get_many(1, timeout_ms=60_000)
                    call = lambda: client.get_many(1, timeout_ms=60_000)
                else:
                    client = Producer(**S)
                    call = lambda: client.send(T + "-out", b"x")
                signal.signal(signal.SIGTERM, lambda *_: (client.close(), sys.exit()))
                steps = itertools.count()
                def step(frame, what, function):
                    if what == "c_return" and function.__name__ == "__enter__":
                        return  # the `with` block has not begun, so nothing could release its lock
                    if what in ("call", "c_return") and next(steps) == place:
                        signal.raise_signal(signal.SIGTERM)
                try:
                    sys.setprofile(step)
                    call()
                    sys.setprofile(None)
                except SystemExit:
                    continue
                break
    """
    assert run(program) == ("", 3)
    name = tmp_path.name
    with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        assert admin.list_consumer_group_offsets([name])[name][name, 0].offset <= 1


def test_a_frozen_clock_and_a_platform_without_fcntl(run):
    first = """
        import asyncio, concurrent.futures.thread, logging, random, subprocess, time
        for name in ("fcntl", "resource", "termios", "uvloop"):
            sys.modules[name] = None
        del os.register_at_fork
        for name in ("time", "time_ns", "monotonic", "monotonic_ns"):
            setattr(time, name, lambda now=getattr(time, name)(): now)
    """
    program = """
        import barnabas
        async def main():
            latest = {"auto_offset_reset": "latest"} | S
            async with barnabas.Producer(**S) as producer, barnabas.Consumer(**latest) as consumer:
                await producer.send(T, b"x")
                await consumer.assign([(T, 0)])
                assert await consumer.get_many(timeout_ms=50) == []
        asyncio.run(main())
        with Producer(**S) as producer, Consumer(**S) as consumer:
            producer.send(T, b"x").result()
            assert consumer.get_many(timeout_ms=50) == []
    """
    assert run(program, first) == ("", 2)


def test_gevent_is_refused_by_name(run):
    pytest.importorskip("gevent")
    program = """
        try:
            Producer(**S)
        except RuntimeError as error:
            print(str(error).split()[0])
    """
    assert run(program, "from gevent import monkey\nmonkey.patch_all()\n") == ("gevent", 0)


@pytest.mark.parametrize(
    "error",
    [
        barnabas.DeliveryFailed("lost", maybe_written=True, attempts=3),
        barnabas.CommitRefused([("t", 0)]),
        barnabas.KafkaError(ErrorCode.NOT_COORDINATOR, "moved"),
        barnabas.CannotConnect("nobody"),
        barnabas.RetryAfter(5, "later"),
        UnsupportedVersion("old"),
    ],
)
def test_errors_survive_pickle(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_a_second_event_loop_works_or_is_refused(broker):
    settings = {"bootstrap_servers": broker.bootstrap_servers}
    producer, admin = barnabas.Producer(**settings), barnabas.Admin(**settings)
    consumer = barnabas.Consumer(**settings)

    async def elsewhere():
        with pytest.raises(RuntimeError, match="event loop"):
            producer.send("loops", b"x")
        with pytest.raises(RuntimeError, match="event loop"):
            await admin.list_topics()
        await consumer.assign({("loops", 0): 0})
        return [event.value for event in await consumer.get_many(timeout_ms=60_000)]

    async def main():
        async with producer, admin, consumer:
            await producer.send("loops", b"1")
            return await asyncio.to_thread(asyncio.run, elsewhere())

    assert asyncio.run(main()) == [b"1"]


def test_misuse_raises_at_once(broker):
    settings = {"bootstrap_servers": broker.bootstrap_servers}
    for topics in (b"t", None, [("t", 0)], 7):
        with pytest.raises(TypeError, match="a topic is a str"):
            Consumer(topics, group_id="g", **settings)
    with pytest.raises(TypeError, match="listener"):
        Consumer(listener=print, **settings)
    with Consumer(**settings) as consumer:
        with pytest.raises(RuntimeError, match="reads nothing"):
            next(iter(consumer))
        with pytest.raises(ValueError, match="max_records"):
            consumer.get_many(0)
        with pytest.raises(TypeError, match="topic, number"):
            consumer.assign(("t", 0))
    with Producer(**settings) as producer:
        with pytest.raises(
            TypeError, match=r"not str; call \.encode\(\), or .* value_serializer=String"
        ):
            producer.send("misuse", "text")
        with pytest.raises(TypeError, match="not dict; give the producer a key_serializer"):
            producer.send_many("misuse", [b"x"], keys=[{}])


def test_topics_may_come_as_a_list(broker):
    settings = {"bootstrap_servers": f"PLAINTEXT://{broker.bootstrap_servers}/"}
    with Producer(**settings) as producer:
        producer.send("listed", b"x")
    with Consumer(["listed"], group_id="l", auto_offset_reset="smallest", **settings) as consumer:
        assert next(iter(consumer)).value == b"x"


def test_librdkafkas_names():
    given = {
        "metadata.broker.list": "a:1 b:2",
        "message.timeout.ms": 5000,
        "request.required.acks": 1,
        "queue.buffering.max.kbytes": 2,
        "compression.codec": "zstd",
        "compression.level": 7,
        "socket.keepalive.enable": True,
    }
    addresses, client, producer, _ = producer_settings(given, {})
    assert addresses == (("a", 1), ("b", 2))
    assert (producer.delivery_timeout_ms, client.request_timeout_ms) == (5000, 4995)
    assert (producer.acks, producer.buffer_memory, producer.compression_level) == (1, 2048, 7)
    assert consumer_settings({"fetch.wait.max.ms": 9}, {}).config.fetch_max_wait_ms == 9
    with pytest.raises(ValueError, match="acks is given twice"):
        producer_settings({"acks": "all", "request.required.acks": 1}, {})


@pytest.mark.skipif(sys.platform != "linux", reason="it delays the exit through the C library")
def test_a_timer_that_is_due_after_the_interpreter_has_gone_does_not_crash_the_program(run):
    program = """
        import ctypes, time
        from barnabas.host.background import LoopThread
        libc = ctypes.CDLL(None)
        libc.__cxa_atexit(libc.sleep, 1, None)
        thread = LoopThread("left open")
        thread.soon(lambda: thread.loop.call_later(0.8, int))
        time.sleep(0.1)
    """
    assert run(program) == ("", 0)

"""The workers of a group on the last release are replaced one by one."""

import os
from contextlib import ExitStack

import pytest

from barnabas.testing import Broker
from tests.connect.workers import produce
from tests.interop.connect.processes import WorkerProcess
from tests.support.releases import LAST_RELEASE, source_of
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.release]

NAMES = ("one", "two")


def test_both_releases_share_the_tasks_and_no_record_is_lost_or_repeated(tmp_path):
    def start(env=None):
        worker = WorkerProcess("barnabas", broker.bootstrap_servers, "g", tmp_path, env=env)
        return stack.enter_context(worker).ready()

    def owners():
        tasks = [task for name in NAMES for task in workers[0].tasks(name)]
        return {task["worker_id"] for task in tasks if task["state"] == "RUNNING"}

    def check_flow():
        eventually(lambda: owners() == {each.url.removeprefix("http://") for each in workers})
        sent.append(str(len(sent)))
        produce(broker.bootstrap_servers, "t", [sent[-1].encode()])
        for path in (tmp_path / name for name in NAMES):
            eventually(lambda path=path: sent[-1] in path.read_text(), ignoring=OSError)
            assert path.read_text().split() == sent

    with Broker(FAST) as broker, ExitStack() as stack:
        broker.create_topic("t")
        released, sent = os.environ | {"PYTHONPATH": str(source_of(LAST_RELEASE))}, []
        workers = [start(released), start(released)]
        for name in NAMES:
            sink = {
                "connector.class": "FileStreamSink",
                "topics": "t",
                "file": str(tmp_path / name),
            }
            eventually(
                lambda n=name, c=sink: workers[0].ask("PUT", f"/connectors/{n}/config", c)[0] < 300
            )
        check_flow()
        for place, worker in enumerate(workers):
            assert worker.stop() == 0
            workers[place] = start()
            check_flow()

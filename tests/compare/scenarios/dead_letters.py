"""An operator looks at a queue whose job was given up, and sends the job back."""

import json

from barnabas import Reject
from barnabas.sync import Producer, ShareConsumer
from tests.compare.processes import Node, command
from tests.support.waiting import eventually


def reject(_):
    raise Reject("the carrier is down")


def redriven(seen, _chance):
    with Node() as node, Producer(**node.client) as producer:

        def printed(line):
            return json.loads(command(node.address, f"{line} -o json").stdout)

        command(node.address, "queues create jobs -p 1").check_returncode()
        producer.send("jobs", b"job", key=b"k", headers=[("h", b"v")]).result()
        with ShareConsumer("jobs", **node.client, group_id="jobs", fetch_max_wait_ms=50) as worker:
            worker.process(reject, until_empty=True)
            eventually(lambda: printed("dlq list dlq.jobs"))
            seen.result("topics before", printed("dlq list"))
            seen.result("sent", printed("dlq redrive dlq.jobs --execute"))
            seen.result("topics after", printed("dlq list"))
            seen.result("lag", printed("groups describe jobs")["lag"])
            jobs = []
            worker.process(jobs.append, until_empty=True)
        seen.result("jobs", [repr((*job[:3], *job[4:8])) for job in jobs])

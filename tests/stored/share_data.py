"""Archives a node with a share group in the middle of its work: share_data COMMIT

`FATES` says what the group has done with each offset of both partitions. `contents.json` has the
acknowledged `jobs`, and the dead `letters` as the release read them.
"""

import json
import sys

from barnabas.admin import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.sync import Admin, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import client_of, read, send
from tests.support.waiting import eventually

CONFIG = {**NEVER_EXPIRE, "share.coordinator.state.topic.num.partitions": 2}
JOBS, LETTERS = [("jobs", 0), ("jobs", 1)], [("dlq.jobs", 0)]
GROUP = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": "3",
    "errors.deadletterqueue.topic.name": "dlq.jobs",
    "barnabas.share.dead.letter.whole.record": "true",
}
FATES = [
    ["accept"],
    ["release", "accept"],
    ["release"],
    ["accept"],
    ["reject"],
    ["release", "release"],
    ["release", "release", "release"],
    ["accept"],
]
"""After these comes one job that was never delivered."""


def take(queue, count):
    """Acquire `count` jobs, sorted."""
    jobs = []
    eventually(lambda: jobs.extend(queue.get_many(100, timeout_ms=100)) or len(jobs) >= count)
    return sorted(jobs, key=lambda job: (job.partition, job.offset))


def _work(queue):
    """The last release of a job waits until the end, or the job would be delivered again."""
    held = []
    for turn in range(3):
        for job in take(queue, len(JOBS) * sum(len(fate) > turn for fate in FATES)):
            assert job.delivery_count == turn + 1
            if FATES[job.offset][turn:] == ["release"]:
                held.append(job)
            else:
                getattr(queue, FATES[job.offset][turn])(job)
        queue.commit()
    for job in held:
        queue.release(job)
    queue.commit()


def write(commit):
    with (
        new_archive(f"share-{commit}") as directory,
        Broker(CONFIG, directory=directory / "node") as node,
        Admin(**client_of(node)) as admin,
        Producer(**client_of(node)) as producer,
    ):
        client = client_of(node)
        node.create_topic("jobs", 2)
        node.create_topic("dlq.jobs", configs={"errors.deadletterqueue.group.enable": True})
        changes = [ConfigChange(name, AlterOp.SET, value) for name, value in GROUP.items()]
        admin.incremental_alter_configs({ConfigResource(ResourceType.GROUP, "workers"): changes})
        jobs = [row for n in range(len(FATES)) for row in send(producer, JOBS, f"job {n}")]
        with ShareConsumer("jobs", **client, group_id="workers") as queue:
            _work(queue)
        jobs += send(producer, JOBS, "job 8")
        eventually(lambda: len(read(client, LETTERS)) == 4)
        contents = {"jobs": jobs, "letters": read(client, LETTERS)}
        (directory / "contents.json").write_text(json.dumps(contents))


if __name__ == "__main__":
    write(*sys.argv[1:])

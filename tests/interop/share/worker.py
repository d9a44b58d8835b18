"""A worker on confluent-kafka that prints what it does: `python -m ... ADDRESS SEED`.

Each line is JSON: the event, the record's number, and the machine's monotonic time.
"""

import json
import sys
import time
from random import Random

from confluent_kafka import KafkaException

from tests.interop.share.jobs import ACCEPT, REJECT, RELEASE, member


def note(event: str, number: int, **more: float) -> None:
    print(
        json.dumps({"event": event, "number": number, "at": time.monotonic(), **more}), flush=True
    )


def main(address: str, seed: str) -> None:
    consumer, random = member(address, "jobs"), Random(seed)
    asked = time.monotonic()  # no fetch for the next records can have been sent earlier
    while True:
        try:
            messages = [each for each in consumer.poll(0.2) if each.error() is None]
        except KafkaException:
            continue
        if not messages:
            continue
        for message in messages:
            note("got", int(message.value()), asked=asked)
        time.sleep(0.1)
        asked, accepted = time.monotonic(), []
        for message in messages:
            verdict = random.choices((ACCEPT, RELEASE, REJECT), (12, 7, 1))[0]
            note("accepted" if verdict == ACCEPT else "failed", int(message.value()))
            consumer.acknowledge(message, verdict)
            accepted += [message] if verdict == ACCEPT else []
        try:
            stored = {at.partition for at, error in consumer.commit_sync().items() if error is None}
        except KafkaException:
            continue
        for message in accepted:
            if message.partition() in stored:
                note("confirmed", int(message.value()))


if __name__ == "__main__":
    main(*sys.argv[1:])

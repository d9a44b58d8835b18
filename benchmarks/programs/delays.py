"""A producer and a group's consumer with default settings: `delays ADDRESS TOPIC`.

It prints "steady" after a second of prompt records. A line on its input marks a fault. It prints the
longest delay in seconds once it has read all that was sent until five seconds after that.
"""

import os
import sys
import threading
import time
from itertools import count

from barnabas.sync import Consumer, Producer

RATE = 50


def _exit(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


def main(address: str, topic: str) -> None:
    """Run until the result is printed."""
    sent_at: list[float] = []
    last: list[int] = []

    def write() -> None:
        producer = Producer(bootstrap_servers=address)
        partitions = producer.partitions_for(topic)
        for number in count():
            sent_at.append(time.monotonic())
            producer.send(topic, number.to_bytes(4), partition=number % partitions)
            time.sleep(1 / RATE)

    def await_fault() -> None:
        sys.stdin.readline()
        last.append(len(sent_at) + 5 * RATE)

    threading.excepthook = _exit
    for work in (write, await_fault):
        threading.Thread(target=work, daemon=True).start()
    seen: set[int] = set()
    prompt, longest, first_missing = 0, 0.0, 0
    options = {"bootstrap.servers": address, "group.id": topic, "auto.offset.reset": "earliest"}
    for event in Consumer(topic, options):
        if (number := int.from_bytes(event.value or b"")) in seen:
            continue
        seen.add(number)
        delay = time.monotonic() - sent_at[number]
        if prompt >= RATE:
            longest = max(longest, delay)
        elif (prompt := prompt + 1 if delay < 0.1 else 0) == RATE:
            print("steady", flush=True)
        while first_missing in seen:
            first_missing += 1
        if last and first_missing > last[0]:
            print(longest, flush=True)
            os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])

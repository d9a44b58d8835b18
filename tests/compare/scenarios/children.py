"""A program hands its blocking producer to a child process."""

import json
import re
import subprocess
import sys
from pathlib import Path

from barnabas.sync import Consumer
from barnabas.testing import Broker
from tests.compare.observations import steady
from tests.compare.processes import SMALL
from tests.support.waiting import PATIENCE_S

METHODS = ("default", "fork", "spawn")
PROGRAM = """
import json, multiprocessing, sys
from barnabas.sync import Producer

def work(producer, topic):
    producer.send(topic, b"child")

if __name__ == "__main__":
    endings = {}
    with Producer(bootstrap_servers=sys.argv[1]) as producer:
        for method in sys.argv[2:]:
            producer.send(method, b"before").result()
            context = multiprocessing.get_context(None if method == "default" else method)
            child = context.Process(target=work, args=[producer, method])
            try:
                child.start()
                child.join()
                endings[method] = f"exit code {child.exitcode}"
            except Exception as error:
                endings[method] = f"{type(error).__name__}: {error}"
            producer.send(method, b"after").result()
    print(json.dumps(endings))
"""
_OF_PICKLE = re.compile(r"cannot pickle|Can't (pickle|get local)|should only be shared")
"""Python's own errors name the first private object that fails, which any refactoring changes."""


def producer_as_argument(seen, _chance):
    with Broker(SMALL) as broker:
        for method in METHODS:
            broker.create_topic(method)
        Path("program.py").write_text(PROGRAM)
        command = [sys.executable, "program.py", broker.bootstrap_servers, *METHODS]
        endings = json.loads(subprocess.check_output(command, timeout=PATIENCE_S))
        for method, ending in endings.items():
            with Consumer(bootstrap_servers=broker.bootstrap_servers) as consumer:
                consumer.assign({(method, 0): 0})
                stored = [each.value.decode() for each in consumer.events(until_end=True)]
            shown = "an error of pickle" if _OF_PICKLE.search(ending) else steady(ending)
            seen.checked(f"{method}/ending", shown, right="exit code 0")
            seen.checked(f"{method}/stored", stored, right=["before", "child", "after"])

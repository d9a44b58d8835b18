"""How long a health check by one of Kafka's scripts takes: `python -m benchmarks.scripts`."""

import statistics
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.interop.kafka import BarnabasProcess

CHECKS = ("kafka-topics --list", "kafka-broker-api-versions", "kafka-cluster cluster-id")
ROUNDS = 11


def main() -> None:
    """Print the median and the longest time of each check, from its start to its exit."""
    with TemporaryDirectory() as folder, BarnabasProcess(Path(folder)) as node:
        install = [sys.executable, "-m", "barnabas", "scripts", "install", f"{folder}/bin"]
        subprocess.run(install, check=True, stdout=subprocess.DEVNULL)
        for check in CHECKS:
            name, *flags = check.split()
            command = [f"{folder}/bin/{name}", *flags, "--bootstrap-server", node.address]
            times = []
            for _ in range(ROUNDS):
                began = time.monotonic()
                subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
                times.append(time.monotonic() - began)
            print(f"{check}: median {statistics.median(times):.2f} s, longest {max(times):.2f} s")


if __name__ == "__main__":
    main()

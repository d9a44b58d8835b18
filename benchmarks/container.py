"""How soon a container is healthy, and what its health checks take. Needs root and podman.

    python -m benchmarks.container

It builds the Dockerfile on the release tests' stand-in base first, which takes some minutes.
"""

import statistics
import tempfile
import time
from pathlib import Path

from tests.interop.containers.engine import built_image
from tests.interop.containers.scenarios import containers

ROUNDS = 7
#: Waits inside the container, where asking costs far less than `podman healthcheck run`.
WAIT = "until grep -qs : /dev/shm/barnabas-health; do sleep 0.02; done; barnabas container health"
CHECKS = {
    "barnabas container health": "barnabas container health",
    "kafka-topics --list": "kafka-topics --bootstrap-server localhost:9092 --list",
    "podman exec alone": "true",
}


def main() -> None:
    """Print the median and the range of each time."""
    times: dict[str, list[float]] = {}
    with built_image(on_debian=True) as podman, tempfile.TemporaryDirectory() as folder:
        for _ in range(ROUNDS):
            with containers(podman, Path(folder)) as (_, start):
                began = time.perf_counter()
                node = start({})
                node("sh", "-c", WAIT)
                times.setdefault("podman run to healthy", []).append(time.perf_counter() - began)
                for name, command in CHECKS.items():
                    began = time.perf_counter()
                    node("sh", "-c", command)
                    times.setdefault(name, []).append(time.perf_counter() - began)
    for name, seconds in times.items():
        print(
            f"{name:28}{statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})"
        )


if __name__ == "__main__":
    main()

"""Combines the pages of a node's brokers into those of its one metrics port."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from enum import Enum
from functools import partial
from typing import Final

from barnabas.metrics import prometheus
from barnabas.metrics.names import Sample
from barnabas.server.monitoring.http import Page, Route

#: How long a page waits for a broker. Probes give up after 5 s, and Prometheus after 10 s.
PROBE_S: Final = 4.0
SCRAPE_S: Final = 8.0
_UP: Final = "barnabas_broker_up"
_FAMILY: Final = re.compile(rb"((?:# HELP .*\n)?# TYPE .*\n)((?:[^#].*\n)*+)")


class Absent(Enum):
    """Why a broker has given no page."""

    DOWN = "is not running"
    SILENT = "does not respond"


Source = Callable[[str], Awaitable[Page | Absent]]
"""Returns a broker's page at a path. Its body is `bytes`."""


def combined_routes(
    brokers: Mapping[int, Source], stage: Callable[[], str], of_port: Callable[[], list[Sample]]
) -> dict[str, Route]:
    """The routes for `brokers`, by id. The node is ready only while `stage` returns "running"."""

    async def one(source: Source, path: str, seconds: float) -> Page | Absent:
        try:
            async with asyncio.timeout(seconds):
                return await source(path)
        except TimeoutError:
            return Absent.SILENT

    async def pages(path: str, seconds: float) -> dict[int, Page | Absent]:
        found = await asyncio.gather(*(one(each, path, seconds) for each in brokers.values()))
        return dict(zip(brokers, found, strict=True))

    async def metrics() -> Page:
        body = _metrics(await pages("/metrics", SCRAPE_S), prometheus.render(of_port()).encode())
        return Page(200, body, prometheus.CONTENT_TYPE)

    async def probe(path: str, needs_all: bool) -> Page:
        lines = list(_checks(await pages(path, PROBE_S), needs_all))
        if needs_all and stage() != "running":
            lines.insert(0, f"FAIL stage: {stage()}\n")
        failed = any(line.startswith("FAIL") for line in lines)
        return Page(503 if failed else 200, "".join(lines).encode())

    # A broker that is down is no reason to restart the node, or to hold back its stop.
    probes = {"/livez": False, "/readyz": True, "/in-sync": True, "/can-stop": False}
    return {"/metrics": metrics, **{path: partial(probe, path, probes[path]) for path in probes}}


def _checks(pages: Mapping[int, Page | Absent], needs_all: bool) -> Iterator[str]:
    """Yield each distinct line of the pages once, with the brokers unless all of them have it."""
    lines: dict[str, list[str]] = {}
    for broker, page in pages.items():
        if isinstance(page, Absent):
            mark = "FAIL" if needs_all or page is Absent.SILENT else "WARN"
            yield f"{mark} broker {broker} {page.value}\n"
        else:
            assert isinstance(page.body, bytes)
            for line in page.body.decode().splitlines():
                lines.setdefault(line, []).append(str(broker))
    for line, ids in lines.items():
        yield f"{line}\n" if len(ids) == len(pages) else f"{line} (broker {', '.join(ids)})\n"


def _metrics(pages: Mapping[int, Page | Absent], own: bytes) -> Iterator[bytes]:
    """Label each sample with its broker. Prometheus wants a family's samples in one group."""
    yield prometheus.head(_UP, "gauge", "1 if this broker of the node responds.").encode()
    families = {head: [head, samples] for head, samples in _FAMILY.findall(own)}
    for broker, page in pages.items():
        label = b'broker="%d"' % broker
        yield b"%b{%b} %d\n" % (_UP.encode(), label, isinstance(page, Page))
        if isinstance(page, Page):
            assert isinstance(page.body, bytes)
            labelled = re.sub(rb"(?m)^(\w+)\{", rb"\1{%b," % label, page.body)
            labelled = re.sub(rb"(?m)^(\w+) ", rb"\1{%b} " % label, labelled)
            for head, samples in _FAMILY.findall(labelled):
                families.setdefault(head, [head]).append(samples)
    yield from map(b"".join, families.values())

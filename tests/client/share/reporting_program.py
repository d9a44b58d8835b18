"""A worker with Sentry, structlog and OpenTelemetry. It prints what each of them gets, as JSON.

It is a program of its own, because Sentry patches `logging` and `threading` for good.
"""

import json
import logging
import os
import sys
import threading
from contextlib import suppress

import sentry_sdk
import structlog
from opentelemetry import baggage, trace
from opentelemetry.sdk.trace import TracerProvider
from sentry_sdk.integrations.logging import LoggingIntegration
from structlog.stdlib import LoggerFactory, ProcessorFormatter

from barnabas import Retry
from barnabas.sync import Consumer, ShareConsumer


def show(**line):
    os.write(1, json.dumps(line).encode() + b"\n")


class Printing(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            chain = [
                (e["type"], e["stacktrace"]["frames"][-1]) for e in event["exception"]["values"]
            ]
            show(sentry=[[kind, at["function"], at["context_line"].strip()] for kind, at in chain])
            if len(chain) == 2:
                crumbs = [each["message"] for each in event["breadcrumbs"]["values"]]
                show(scope=[event.get("tags"), crumbs.count("looking up")])


def start_sentry():
    sentry_sdk.init(
        "http://key@127.0.0.1:1/1",
        transport=Printing,
        auto_enabling_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.ERROR)] if "logs" in sys.argv else [],
    )


def look_up():
    return {}["ann"]


def work(job):
    show(inherited=structlog.contextvars.get_contextvars() | sentry_sdk.get_isolation_scope()._tags)
    sentry_sdk.set_tag("job", job.offset)
    sentry_sdk.add_breadcrumb(message="looking up", data={"lock": threading.Lock()})
    show(baggage=baggage.get_baggage("shop"))
    structlog.contextvars.bind_contextvars(job=job.offset)
    try:
        look_up()
    except KeyError as error:
        if job.offset == 0:
            raise ValueError("no customer") from error
        structlog.get_logger("shop").warning("paid", order=[7, threading.Lock()], exc_info=True)
        logging.getLogger("library").exception("slow by %d s", 3)


async def work_on_loop(job):
    work(job)


def run(address, topic, kind, place):
    options = {
        "concurrency": 1,
        "processes": int("process" in place),
        "initializer": start_sentry if place == "process+sentry" else None,
        "on_error": lambda job, _: show(last=job.is_last_attempt),
    }
    handler, settings = work_on_loop if place == "loop" else work, {"bootstrap.servers": address}
    if kind == "queue":
        with ShareConsumer(topic, settings, group_id=topic, fetch_max_wait_ms=50) as queue:
            queue.process(handler, until_empty=True, **options)
    else:
        with Consumer(settings) as consumer:
            consumer.assign({(topic, 0): 0})
            dead_letter = None if kind == "stopping" else "dead"
            with suppress(ValueError):
                consumer.process(
                    handler, until_end=True, retry=Retry(2, 1), dead_letter=dead_letter, **options
                )


merge = structlog.contextvars.merge_contextvars
structlog.configure([merge, ProcessorFormatter.wrap_for_formatter], logger_factory=LoggerFactory())
if __name__ == "__main__":
    steps = [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    logging.basicConfig(stream=sys.stdout)
    logging.root.handlers[0].setFormatter(
        ProcessorFormatter(processors=steps, foreign_pre_chain=[merge])
    )
    trace.set_tracer_provider(TracerProvider())
    start_sentry()
    run(*sys.argv[1:5])

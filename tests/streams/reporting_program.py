"""An application with worker processes. It prints what Sentry, a tracer and a probe get.

Events and spans wait in queues until they are flushed, as they may with real exporters.
"""

import multiprocessing
import os
import signal
import sys
import time
from contextlib import suppress

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter

from barnabas.streams import KafkaStreams, StreamsBuilder, StreamsError

events = []


class Queueing(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        events.extend(filter(None, [envelope.get_event()]))

    def flush(self, *_, **__):
        while events:
            print(events.pop()["exception"]["values"][0]["type"], flush=True)


def freeze_and_kill(app):
    child = multiprocessing.active_children()[0]
    os.kill(child.pid, signal.SIGSTOP)
    for _ in range(600):
        if not app.health():
            print("unhealthy")
            break
        time.sleep(0.1)
    child.kill()


def main(address, folder, fault):
    sentry_sdk.init(
        "http://key@127.0.0.1:1/1", transport=Queueing, auto_enabling_integrations=False
    )
    config = {"bootstrap.servers": address, "state.dir": folder, "application.id": "app"}
    if fault == "raises":
        provider, exporter = TracerProvider(), ConsoleSpanExporter(formatter=lambda _: "span\n")
        provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
        trace.set_tracer_provider(provider)
    else:
        config["max.poll.interval.ms"] = 2_000
    builder = StreamsBuilder()
    builder.stream("in").foreach(lambda *_: fault == "raises" and {}["price"])
    with suppress(StreamsError), KafkaStreams(builder.build(), config, processes=2) as app:
        if fault == "freezes":
            freeze_and_kill(app)
        app.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])

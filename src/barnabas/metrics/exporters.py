"""Exports metrics as text, on an HTTP port for Prometheus, or to OpenTelemetry.

A *part* is any object with a method `metrics()`, such as a producer or a consumer.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, NamedTuple, Self

from barnabas import __version__
from barnabas.extras import install_hint
from barnabas.host.net.thread_server import Handler, ThreadServer
from barnabas.metrics.names import DESCRIPTIONS, Sample
from barnabas.metrics.prometheus import CONTENT_TYPE, Metrics, Monitored, is_counter
from barnabas.security.basic_auth import is_own_host
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import format_address, is_loopback

if TYPE_CHECKING:
    from opentelemetry.metrics import CallbackOptions, Meter, MeterProvider, Observation

_log = get_logger("barnabas.metrics")


def _checked(parts: Sequence[Monitored]) -> Sequence[Monitored]:
    for part in parts:
        if isinstance(part, type) or not callable(getattr(part, "metrics", None)):
            raise TypeError(
                f"expected an object with metrics(), such as a Producer, not {type(part).__name__}"
            )
    return parts


class _Owned(NamedTuple):
    """Identifies one series of one part.

    A part may report the same name and labels several times. `repeat` numbers these from 0.
    """

    series: object
    part: int
    repeat: int


class _Duplicates:
    """Makes equal series distinct by adding the label `duplicate`.

    A series keeps its number for as long as it is reported. If series were renumbered when a part
    goes away, one counter would continue another's series, and would seem to jump.
    """

    def __init__(self) -> None:
        self._numbers: dict[_Owned, int] = {}

    def joined(self, readings: Mapping[int, Metrics]) -> list[Sample]:
        """Combine the samples of one collection. `readings` is keyed by the `id` of each part."""
        before, numbers, samples = self._numbers, {}, []
        used = {(owned.series, number) for owned, number in before.items()}
        for part, reading in readings.items():
            seen: Counter[object] = Counter()
            for name, labels, value in reading.samples:
                series = name, frozenset(labels.items())
                owned = _Owned(series, part, seen[series])
                seen[series] += 1
                number = before.get(owned)
                if number is None:
                    number = next(each for each in count() if (series, each) not in used)
                    used.add((series, number))
                numbers[owned] = number
                extra = {"duplicate": number} if number else {}
                samples.append(Sample(name, {**labels, **extra}, value))
        self._numbers = numbers
        return samples


def collect(*parts: Monitored) -> Metrics:
    """Return the metrics of several parts as one scrape.

    Clients with the same `client.id` would have equal series, which Prometheus drops. The second
    gets the label `duplicate="1"`, the third `duplicate="2"`, and so on. A part that is given twice
    counts once.

    Args:
        *parts: Producers, consumers, `KafkaStreams`, or any objects with `metrics()`.

    Raises:
        TypeError: A part has no `metrics()`.

    Example:
        print(collect(producer, consumer))
    """
    return Metrics(_Duplicates().joined({id(part): part.metrics() for part in _checked(parts)}))


class _Scrapes(Handler):
    def __init__(self, parts: Sequence[Monitored], host: str, *arguments: object) -> None:
        self._parts, self._host = parts, host
        super().__init__(*arguments)  # type: ignore[arg-type]

    def do_GET(self) -> None:
        named = self.headers.get("Host", "localhost")
        if is_loopback(self._host) and not is_own_host(named):
            self.reply(403, b"Address this port as localhost.\n")
        elif self.path.partition("?")[0] != "/metrics":
            self.reply(404, b"There is only /metrics here.\n")
        else:
            try:
                body = collect(*self._parts).encode()
            except Exception:
                self.server.log.exception("The metrics could not be read.")
                self.reply(500, b"The metrics could not be read; see the log.\n")
            else:
                self.reply(200, body, CONTENT_TYPE)


class MetricsServer:
    """The running server that `serve` returns, with its `port` and `url`. A context manager."""

    def __init__(self, _server: ThreadServer, _host: str) -> None:
        self._server = _server
        self.port: int = _server.server_address[1]
        near = "localhost" if _host in ("", "0.0.0.0", "::") else _host
        self.url = f"http://{format_address(near, self.port)}/metrics"

    def close(self) -> None:
        """Close the port. The parts keep running."""
        self._server.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()


def serve(*parts: Monitored, port: int, host: str = "127.0.0.1") -> MetricsServer:
    """Serve `/metrics` for Prometheus from a background thread, without a login or TLS.

    Args:
        *parts: As for `collect`. They need not be started yet.
        port: 0 takes any free port.
        host: The address to listen on. "0.0.0.0" accepts connections from other machines.

    Raises:
        OSError: The port cannot be opened.
        TypeError: A part has no `metrics()`.

    Example:
        with serve(producer, consumer, port=9400):
            for event in consumer:
                producer.send("copy", event.value)
    """
    handler = partial(_Scrapes, _checked(parts), host)
    try:
        server = ThreadServer(host, port, handler, _log.name)
    except (OSError, OverflowError) as error:
        reason = getattr(error, "strerror", None) or str(error).rstrip(".")
        raise OSError(f"cannot serve metrics on {format_address(host, port)}: {reason}") from error
    server.start()
    return MetricsServer(server, host)


class _Instruments:
    """The instruments of one meter provider, shared by all calls of `instrument`.

    They are shared because OpenTelemetry ignores a second instrument of the same name, and can't
    remove one.

    The parts are read only once per collection. OpenTelemetry calls each instrument once in a
    collection, so a repeated name shows that the next collection has begun.
    """

    def __init__(self, meter: Meter) -> None:
        self._meter = meter
        self.parts: dict[object, Sequence[Monitored]] = {}
        self._names: set[str] = set()
        self._asked: set[str] = set()
        self._samples: dict[str, list[Sample]] = {}
        self._duplicates = _Duplicates()

    def create(self, names: Iterable[str]) -> None:
        for name in sorted(set(names) - self._names):
            observe, about = partial(self._observe, name), DESCRIPTIONS.get(name, "")
            if is_counter(name):
                self._meter.create_observable_counter(name, [observe], description=about)
            else:
                self._meter.create_observable_gauge(name, [observe], description=about)
            self._names.add(name)

    def _read(self) -> dict[int, Metrics]:
        """Read every part's metrics. A part that raises is logged and skipped.

        One failure must not hide the other parts, which may come from other calls of `instrument`.
        """
        readings = {}
        for part in [part for some in list(self.parts.values()) for part in some]:
            try:
                readings[id(part)] = part.metrics()
            except Exception:
                _log.exception("The metrics of a %s could not be read.", type(part).__name__)
        return readings

    def _observe(self, name: str, _options: CallbackOptions) -> list[Observation]:
        from opentelemetry.metrics import Observation

        begins = name in self._asked or not self._asked
        self._asked = {name} if begins else self._asked | {name}
        if begins:
            self._samples = defaultdict(list)
            for sample in self._duplicates.joined(self._read()):
                self._samples[sample.name].append(sample)
        return [
            Observation(value, {label: str(text) for label, text in labels.items()})
            for _, labels, value in self._samples.get(name, ())
        ]


_instruments: dict[MeterProvider | None, _Instruments] = {}
"""The instruments of each meter provider.

The key None stands for the global provider, which is only a proxy until the program sets it.
"""
_changing = threading.Lock()


class Instrumentation:
    """The handle that `instrument` returns. Close it, or use it in `with`, to stop reporting."""

    def __init__(self, _shared: _Instruments, _parts: Sequence[Monitored]) -> None:
        self._shared = _shared
        _shared.parts[self] = _parts

    def close(self) -> None:
        """Stop reporting these parts, and release them. They keep running."""
        self._shared.parts.pop(self, None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()


def instrument(
    *parts: Monitored,
    meter_provider: "MeterProvider | None" = None,  # noqa: UP037
) -> Instrumentation:
    """Report metrics to OpenTelemetry, as observable counters and gauges, until the result is closed.

    Names and attributes are those that Prometheus gets. It may be called again for more parts.

    Args:
        *parts: As for `collect`. A custom metric is reported only if it has a sample at this call.
        meter_provider: The default is OpenTelemetry's global one.

    Raises:
        ImportError: OpenTelemetry is not installed.
        TypeError: A part has no `metrics()`.

    Example:
        instrument(producer, consumer)
    """
    try:
        from opentelemetry.metrics import get_meter_provider
    except ImportError as error:
        raise ImportError(f"instrument() needs OpenTelemetry: {install_hint('traces')}") from error
    present = [sample.name for sample in collect(*parts).samples]
    provider = meter_provider or get_meter_provider()
    with _changing:
        key = (
            None if provider is get_meter_provider() and provider not in _instruments else provider
        )
        if key not in _instruments:
            _instruments[key] = _Instruments(provider.get_meter("barnabas", __version__))
        _instruments[key].create([*DESCRIPTIONS, *present])
        return Instrumentation(_instruments[key], parts)

"""Renders metrics in Prometheus' text format, version 0.0.4.

A *family* is all the samples of one metric name, with its HELP and TYPE lines.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from numbers import Integral
from typing import Final, Protocol, Self

from barnabas.metrics.names import DESCRIPTIONS, Sample
from barnabas.metrics.timers import Times, quantile_ns

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
#: A scrape is rendered and sent in pieces, so that it never blocks the event loop for long. A piece
#: ends after this many bytes, or after `PIECE_STEPS` lines (see `pieces`).
PIECE_BYTES: Final = 16 * 1024
PIECE_STEPS: Final = 200
#: The percentiles of Kafka's histograms, each with the label that the JMX exporter's rules give it.
QUANTILES: Final = (
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
)
#: The number of nanoseconds in each unit that a metric's name can end in.
MS: Final = 1_000_000
SECONDS: Final = 1_000_000_000

_NAME: Final = re.compile(r"(?!__)[a-zA-Z_][a-zA-Z0-9_]*")
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class Metrics(str):
    """A snapshot of metrics, as a string in Prometheus' text format. `samples` has the values.

    Its constructor takes an iterable of `Sample`. It raises `ValueError` for a name or a value that
    Prometheus would not accept.

    Example:
        metrics = producer.metrics()
        print(metrics)
        print(metrics.value("record_send_total"))
    """

    samples: tuple[Sample, ...]
    """The snapshot's samples. All their label values are strings."""

    def __new__(cls, samples: Iterable[Sample]) -> Self:
        """Render `samples`."""
        kept = tuple(_checked(*each) for each in samples)
        self = super().__new__(cls, render(kept))
        self.samples = kept
        return self

    def __reduce__(self) -> tuple[type[Self], tuple[tuple[Sample, ...]]]:
        return type(self), (self.samples,)

    def value(self, name: str, /, **labels: object) -> float:
        """Return a metric's value, or the sum if it has several samples.

        Args:
            name: The metric's name, or a unique suffix of it, such as `record_send_total`.
            **labels: Take only the samples that have these labels.

        Raises:
            KeyError: There is no such sample, or the name fits several metrics.

        Example:
            lag = consumer.metrics().value("records_lag", topic="orders")
        """
        wanted = {label: _as_text(each) for label, each in labels.items()}.items()
        named = [each for each in self.samples if each.name == name] or [
            each for each in self.samples if each.name.endswith(f"_{name}")
        ]
        found = [each for each in named if wanted <= each.labels.items()]
        if not found:
            raise KeyError(f"there is no sample of {name}{f' with {labels}' if labels else ''}")
        if len(names := sorted({each.name for each in found})) > 1:
            raise KeyError(f"{name} could be {' or '.join(names)}")
        return sum(each.value for each in found)


class Monitored(Protocol):
    """A long-running part, such as a `Producer`, a `Consumer` or a `KafkaStreams`."""

    def metrics(self) -> Metrics:
        """Return the current metrics. It sends no request. Any thread may call it at any time."""


def _checked(name: str, labels: Mapping[str, object], value: float) -> Sample:
    """Validate and normalise a sample. Raises `ValueError`.

    Prometheus drops a whole scrape if it can't parse one line.
    """
    for each in (name, *labels):
        if not _NAME.fullmatch(each):
            raise ValueError(f"{each!r} cannot name a metric or a label: use letters, digits and _")
    given: object = value
    try:
        number = int(given) if isinstance(given, Integral) else float(value)
    except TypeError, ValueError:
        raise ValueError(f"the value of {name} must be a number, not {value!r}") from None
    return Sample(name, {label: _as_text(each) for label, each in labels.items()}, number)


def _as_text(value: object) -> str:
    """Convert a label's value to text, escaping any lone surrogates.

    One of those, for example from a file name, would make the whole scrape fail to encode.
    """
    return str(value).encode(errors="backslashreplace").decode()


def is_counter(name: str) -> bool:
    """Whether a metric with this name is a counter. Otherwise it is a gauge."""
    return name.endswith("_total")


def render(samples: Iterable[Sample]) -> str:
    """Render a complete scrape, with the samples grouped into families and their labels escaped."""
    families: dict[str, list[str]] = {}
    for name, labels, value in samples:
        if name not in families:
            about = f"# HELP {name} {DESCRIPTIONS[name]}\n" if name in DESCRIPTIONS else ""
            families[name] = [
                f"{about}# TYPE {name} {'counter' if is_counter(name) else 'gauge'}\n"
            ]
        pairs = ",".join(f"{label}={text(str(content))}" for label, content in labels.items())
        families[name].append(f"{name}{{{pairs}}} {value}\n" if pairs else f"{name} {value}\n")
    return "".join(line for lines in families.values() for line in lines)


def text(value: str) -> str:
    """Quote and escape a label's value."""
    return f'"{value.translate(_ESCAPES)}"'


def head(name: str, kind: str, about: str) -> str:
    """Render a family's HELP and TYPE lines. `kind` is counter, gauge or summary."""
    return f"# HELP {name} {about}\n# TYPE {name} {kind}\n"


def gauge(name: str, about: str, value: float) -> str:
    """Render a family that has a single gauge."""
    return f"{head(name, 'gauge', about)}{name} {value}\n"


def counter(name: str, about: str, value: float) -> str:
    """Render a family that has a single counter."""
    return f"{head(name, 'counter', about)}{name} {value}\n"


def summary(
    name: str, labels: str, times: Times, now_ms: int, unit_ns: int, *, of: Times | None = None
) -> str:
    """Render a summary: the quantiles of the last minute or two, and the overall sum and count.

    `labels` must be empty or end in a comma.

    If `times` measures one phase of an operation, pass the durations of the whole operation as
    `of`. Operations in which the phase was not timed then count as 0.
    """
    recent = times.recent(now_ms)
    count = times.count
    if of is not None:
        recent[0] += sum(of.recent(now_ms)) - sum(recent)
        count = of.count
    lines = [
        f'{name}{{{labels}quantile="{label}"}} {quantile_ns(recent, share) / unit_ns:.6g}\n'
        for label, share in QUANTILES
    ]
    suffix = f"{{{labels.removesuffix(',')}}}" if labels else ""
    lines.append(f"{name}_sum{suffix} {times.total_ns / unit_ns:.9g}\n")
    lines.append(f"{name}_count{suffix} {count}\n")
    return "".join(lines)


def pieces(lines: Iterable[str]) -> Iterator[bytes]:
    """Join lines into pieces, each of which takes under a millisecond to produce.

    An empty string counts as a line. Pass one to account for work that produced no output.
    """
    found: list[str] = []
    size = steps = 0
    for line in lines:
        found.append(line)
        size += len(line)
        steps += 1
        if size >= PIECE_BYTES or steps >= PIECE_STEPS:
            yield "".join(found).encode()
            found.clear()
            size = steps = 0
    if found:
        yield "".join(found).encode()

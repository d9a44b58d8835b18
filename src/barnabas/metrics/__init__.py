"""Monitor clients and applications with Prometheus or OpenTelemetry.

Every long-running part, such as a producer or a consumer, has a method `metrics()`. `collect`
combines the metrics of several parts, `serve` exposes them on a port for Prometheus, and
`instrument` reports them to OpenTelemetry.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from barnabas.metrics.exporters import (
        Instrumentation,
        MetricsServer,
        collect,
        instrument,
        serve,
    )
    from barnabas.metrics.names import Sample
    from barnabas.metrics.prometheus import Metrics, Monitored

__all__ = [
    "Instrumentation",
    "Metrics",
    "MetricsServer",
    "Monitored",
    "Sample",
    "collect",
    "instrument",
    "serve",
]


def __getattr__(name: str) -> object:
    # The exporters are imported lazily. Every client and node imports this package, but few need
    # the exporters' HTTP server.
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module("barnabas.metrics.exporters"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})

"""The pages that each show one table of the source: the protocol's APIs, and the metrics."""

from barnabas.metrics import names
from barnabas.server.handlers import DECODED, RAW
from barnabas.wire.apis import API, Api
from tools.manual.markdown_text import blocks, escaped, table


def protocol_page() -> str:
    """The APIs that a node serves, with their versions and listeners."""
    rows = (_api_row(API[key]) for key in sorted(RAW | DECODED))
    return blocks(
        [
            "# The protocol's APIs",
            "[Compatibility](../compatibility.md) lists where the responses differ from Kafka's.",
            table(("Key", "API", "Versions", "Listeners"), rows),
        ]
    )


def _api_row(api: Api) -> list[str]:
    versions = "–".join(map(str, sorted({api.min_version, api.max_version})))
    if api.advertised_min != api.min_version:
        versions += f" (listed from {api.advertised_min}, as Kafka does for librdkafka)"
    if api.name == "Fetch":
        listeners = "broker; the metadata log on controller listeners"
    elif api.on_broker:
        listeners = "both" if api.on_controller else "broker"
    else:
        listeners = "controller"
    return [str(api.key), api.name, versions, listeners]


def metrics_page() -> str:
    """The metrics of all parts but the nodes, whose `/metrics` explains their own."""
    rows = ((f"`{name}`", escaped(text)) for name, text in names.DESCRIPTIONS.items())
    return blocks(
        [
            "# Metrics",
            "[Monitoring](../monitoring.md#the-metrics) has their labels, and the nodes' metrics.",
            table(("Metric", "Meaning"), rows),
        ]
    )

"""The metrics of the HTTP port of the registry, Connect, the console, the gateway and Streams."""

from barnabas.host.net.http_status import HttpStatus
from barnabas.metrics.names import HTTP_PORT, Sample
from barnabas.metrics.prometheus import render


def port_metrics(status: HttpStatus | None) -> str:
    """Render the text that a service appends to its own metrics."""
    return render(port_samples(status))


def port_samples(status: HttpStatus | None) -> list[Sample]:
    """The samples of a port's responses and its certificate."""
    if status is None:
        return []
    samples: list[Sample] = []
    for digit, count in status.responses.items():
        samples += HTTP_PORT.samples({"status": f"{digit}xx"}, http_responses_total=count)
    if (certificate := status.certificate) is not None:
        samples += certificate_samples("https", certificate.expires_ms, certificate.error)
    return samples


def certificate_samples(listener: str, expires_ms: int | None, reload_error: str) -> list[Sample]:
    """The samples of one certificate. Nodes report the same ones for their listeners."""
    values = {"certificate_reload_failed": int(bool(reload_error))}
    if expires_ms is not None:
        values["certificate_expiry_timestamp_seconds"] = expires_ms // 1000
    return HTTP_PORT.samples({"listener": listener}, **values)

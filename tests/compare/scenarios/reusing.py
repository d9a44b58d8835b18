"""A sender keeps its connection to the gateway after a request that was refused."""

import socket
from http.client import HTTPResponse
from itertools import product
from urllib.parse import urlsplit

from tests.compare.processes import Node
from tests.support.waiting import PATIENCE_S

RAW = "/topics/orders/raw"
REFUSED = {
    "unknown encoding": (RAW, "Content-Encoding: br"),
    "unknown path": ("/nowhere",),
    "foreign web page": (RAW, "Origin: http://shop.example"),
}
"""The path and headers of requests that are refused before their bodies have arrived."""
FOLLOWING = {
    "a length": ("Content-Length: {size}",),
    "chunks": ("Transfer-Encoding: chunked",),
    "a repeated header": ("Content-Length: {size}", "Accept: */*", "Accept: text/plain"),
    "an offer of HTTP 2": ("Content-Length: {size}", "Connection: Upgrade", "Upgrade: h2c"),
}
"""The headers of valid requests."""


def head(path, *headers):
    return "\r\n".join([f"POST {path} HTTP/1.1", "Host: localhost", *headers, "", ""]).encode()


def valid_request(headers, value):
    is_chunked = "chunked" in headers[0]
    body = b"%x\r\n%s\r\n0\r\n\r\n" % (len(value), value) if is_chunked else value
    return head(RAW, *(each.format(size=len(value)) for each in headers)) + body


def exchange(link, data):
    """Send the bytes in one packet, so that they arrive in one read. Return the response's status."""
    try:
        link.sendall(data)
        with HTTPResponse(link) as response:
            response.begin()
            response.read()
            return response.status
    except ConnectionError:
        return "no response"


def after_a_refusal(seen, chance):
    """The end of the refused body is sent at once, or arrives only with the next request."""
    with Node("gateway") as node:
        node.create("orders")
        address, statuses = ("127.0.0.1", urlsplit(node.urls["gateway"]).port), {}
        for first, is_whole, second in product(REFUSED, (True, False), FOLLOWING):
            name = f"{first}/{'whole body' if is_whole else 'body still arriving'}/then {second}"
            body = b"x" * chance.randint(2, 1000)
            cut = len(body) if is_whole else chance.randrange(len(body))
            refused = head(*REFUSED[first], f"Content-Length: {len(body)}") + body[:cut]
            with socket.create_connection(address, PATIENCE_S) as link:
                seen.result(f"{name}/refusal", exchange(link, refused))
                following = valid_request(FOLLOWING[second], name.encode())
                statuses[name] = exchange(link, body[cut:] + following)
        stored = [each.value.decode() for each in node.records("orders")]
    for name, status in statuses.items():
        seen.checked(f"{name}/status and copies", [status, stored.count(name)], right=[200, 1])

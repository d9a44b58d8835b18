"""An application gets the same requests as from h11, which is the oracle."""

import asyncio
from random import Random
from unittest.mock import patch

import pytest

from barnabas.web import server
from barnabas.web.protocol import MAX_PIPELINED, Protocol
from barnabas.web.server import Service, listen

HEAD = b"POST /a?b=%FF HTTP/1.1\r\nHost: a\r\n"
ORDINARY = HEAD + b"Content-Length: 4\r\n\r\nbody"
OFFER = HEAD + b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings:\r\n"
CHUNKS = b"Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n"
REQUESTS = [
    ORDINARY,
    b"GET /%C3%A9 HTTP/1.1\r\nHost: a\r\nX:  \xe9\ta \r\nEmpty:\r\n\r\n",
    HEAD + b"Content-Length: 100000\r\n\r\n" + b"x" * 100_000,
    OFFER + b"Content-Length: 4\r\n\r\nkept",
    OFFER + CHUNKS + b"\r\n",
    OFFER + b"\r\n",
    HEAD + CHUNKS + b"Trailer: 1\r\n\r\n",
    HEAD + b"Accept: a\r\nAccept: b\r\n\r\n",
    HEAD + b"Cookie: " + b"a" * 15_000 + b"\r\n\r\n",
]
LAST = [
    b"GET / HTTP/1.0\r\n\r\n",
    b"GET / HTTP/1.1\r\n\r\n",
    HEAD + b"Connection: close\r\n\r\n",
    HEAD + b"Connection: close, Upgrade\r\nUpgrade: h2c\r\nContent-Length: 1\r\n\r\nx",
    HEAD + CHUNKS + b"Endless: " + b"a" * 40_000,
    HEAD + b"Host: b\r\n\r\n",
    HEAD + b"Content-Length: -1\r\n\r\n",
    HEAD + b"Endless: " + b"a" * 17_000,
    b"\x16\x03\x01 not HTTP\r\n\r\n",
]


async def converse(protocol, exchanges):
    """Send each list of pieces, and wait for a response. Returns all that the application read."""
    seen, statuses = [], []

    async def app(scope, receive, send):
        body, more = b"", True
        while more:
            message = await receive()
            if message["type"] == "http.disconnect":
                return
            body, more = body + message["body"], message["more_body"]
        headers = [each for each in scope["headers"] if each[0] != b"upgrade"]
        seen.append((scope["method"], scope["path"], scope["query_string"], headers, body))
        await send({"type": "http.response.start", "status": 204})
        await send({"type": "http.response.body"})

    with listen("127.0.0.1", 0) as listener, patch.object(server, "Protocol", protocol):
        async with Service("test", keep_alive_s=600).serving(app, listener, None):
            reader, writer = await asyncio.open_connection(*listener.getsockname())
            for pieces in exchanges:
                for each in pieces:
                    writer.write(each)
                    await asyncio.sleep(0.001)  # The pause makes each piece a read of its own.
                statuses.append((await reader.readuntil(b"\r\n\r\n"))[9:12])
            rest = await reader.read()
            writer.close()
    return seen, statuses, rest.count(b"HTTP/1.1")


@pytest.mark.parametrize("last", LAST, ids=range(len(LAST)))
def test_both_parsers_read_the_same(seed, last):
    draw = Random(f"{seed} {last[:50]}")
    for first in REQUESTS:
        exchanges = []
        for each in (*[ORDINARY] * draw.randrange(2), first, *draw.sample(REQUESTS, 1), last):
            cut = draw.randrange(len(each) * 2) if each is not last else each.find(b"End")
            exchanges.append([each[:cut], each[cut:]])
        expected = asyncio.run(converse("h11", exchanges))
        assert asyncio.run(converse(Protocol, exchanges)) == expected


@pytest.mark.parametrize("start", [HEAD, OFFER], ids=["plain", "offer"])
def test_a_request_that_expects_100_continue_gets_it(start):
    head = start + b"Expect: 100-continue\r\nConnection: close\r\nContent-Length: 1\r\n\r\n"
    assert asyncio.run(converse(Protocol, [[head], [b"x"]]))[1] == [b"100", b"204"]


def test_pipelined_requests_are_all_answered():
    exchanges = [[b"".join((*REQUESTS, LAST[2]))]]
    assert asyncio.run(converse(Protocol, exchanges)) == asyncio.run(converse("h11", exchanges))


@pytest.mark.parametrize(("count", "answered"), [(2, 2), (200, MAX_PIPELINED + 1)])
def test_a_pipeline_is_answered_up_to_an_error_or_the_limit(count, answered):
    seen, statuses, more = asyncio.run(converse(Protocol, [[ORDINARY * count + LAST[-1]]]))
    assert (len(seen), statuses, more) == (answered, [b"204"], answered - 1)

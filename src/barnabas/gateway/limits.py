"""The gateway's limits, which docs/gateway.md lists. Times are milliseconds."""

from typing import Final

BODY_BYTES: Final = 20 << 20
"""One request's body, also after it is decompressed."""
ALL_BODIES_BYTES: Final = 256 << 20
"""The most memory for request bodies and their waiting records. One login may use half of it."""
RECORD_BYTES: Final = 250
"""What the objects of a waiting record take, apart from its contents."""
BUFFER_BYTES: Final = 32 << 20
"""How much a producer copies into its batches: the default of `buffer.memory`."""
BODY_MS: Final = 60_000
RECORDS: Final = 100_000
"""The records of one request."""
OBJECTS: Final = 1_000_000
"""The most JSON objects in one request. Even `{}` takes far more memory than its two bytes."""
STORE_MS: Final = 15_000
STORE_LOGS_MS: Final = 8_000
"""OpenTelemetry's SDKs give up after 10 s."""
SENDER_MS: Final = 10_000
"""How long GitHub waits for a webhook's response. Stripe and Svix wait longer."""
HASTY_SENDERS_MS: Final = {
    b"x-slack-signature": 3_000,
    b"x-shopify-hmac-sha256": 5_000,
    b"shopify-hmac-sha256": 5_000,
}
"""The senders that wait less, by a header, since the webhook may not be known yet."""

LOGINS: Final = 200
AFTER_LOGIN_MS: Final = 500
"""How much of a request's wait for the cluster the check of its password must leave."""
CONNECTIONS: Final = 10_000
IDLE_CONNECTION_MS: Final = 75_000

STREAMS: Final = 5_000
FEEDS: Final = 200
"""The shared readers. There is one for each login, topic and pair of formats."""
FEED_BYTES: Final = 2 << 20
"""How much of the newest events a feed keeps. A stream that is further behind reads for itself."""
CATCHING_UP: Final = 4
"""How many of one login's streams fetch for themselves at the same moment."""
UNSENT_BYTES: Final = 64 << 20
"""The most bytes that all streams together may buffer for clients that have stopped reading."""
STALLED_MS: Final = 30_000
STREAM_MS: Final = 300_000
"""After about this long a stream ends, so that its client logs in again."""
KEEP_ALIVE_MS: Final = 15_000
OPEN_STREAM_MS: Final = 10_000
STREAM_TOPICS: Final = 10
LAST_RECORDS: Final = 100_000
CURSOR_CHARS: Final = 7_000
"""Proxies commonly allow 8 KB for a header."""

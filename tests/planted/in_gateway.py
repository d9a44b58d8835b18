"""Bugs in the gateway: what would store a forged request, or give a credential away."""

from tests.planted.bug import Bug

SIGNED = (
    "tests/gateway/test_webhooks.py::test_a_signature_stores_the_request_and_opens_nothing_else"
)

BUGS = (
    Bug(
        "any signature of a webhook passes",
        "Anyone who knows the URL writes to the topic.",
        "security/webhook_signatures.py",
        "hmac.compare_digest(own, each)",
        "each",
        (SIGNED,),
    ),
    Bug(
        "a webhook's cookie is stored",
        "Every reader of the topic learns the session of a proxy's user.",
        "gateway/kept_headers.py",
        "is_login or _LIKE_CREDENTIAL.search(name) or",
        "is_login or",
        (SIGNED,),
    ),
    Bug(
        "a webhook stores all headers by default",
        "Every reader of the topic learns a secret that a proxy has added.",
        "operations/apply/webhooks.py",
        "{_SENDERS_HEADERS[scheme]}",
        "*",
        ("tests/gateway/test_webhooks.py::test_only_the_senders_headers_are_stored_by_default",),
    ),
    Bug(
        "a webhook's signature is stored",
        "Every reader of the topic can post an event again, as another.",
        "gateway/webhooks.py",
        "if not SIGNATURE_HEADER.search(e[0].decode())",
        "",
        (SIGNED,),
    ),
    Bug(
        "a path with .. is served",
        "A proxy that exposes only /webhooks/ opens every event store.",
        "web/paths.py",
        '".." in decoded and',
        "False and",
        ("tests/web/test_paths.py::test_a_served_path_keeps_its_segments_and_its_prefix",),
    ),
)

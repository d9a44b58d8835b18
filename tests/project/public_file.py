"""The keys of `barnabas.yaml`, as a part of the public API."""

from pathlib import Path

from barnabas.operations.apply.application import read_application
from barnabas.operations.exits import Failure

FAMILY = "keys of barnabas.yaml"
_NAMED = ("topics", "queues", "event_stores", "users", "programs")
PLACES = {
    "top level": "%s",
    **{name: f"{name}: {{a: %s}}" for name in _NAMED},
    **{name: f"{name}: {{default: %s}}" for name in ("brokers", "groups", "client_metrics")},
    "webhooks": "webhooks: {github: %s}",
    **{name: f"{name}: [%s]" for name in ("acls", "quotas")},
}
"""A file for each kind of mapping that has fixed keys. Connectors' settings are listed elsewhere."""


def refusal(place, key, folder):
    """What `apply` or `dev` says about a file that has this key, or else nothing."""
    (path := Path(folder, "barnabas.yaml")).write_text(PLACES[place] % f"{{{key}: 1}}")
    try:
        read_application(str(path))
    except Failure as error:
        return str(error)
    return ""


def known_keys(wanted, folder):
    """A key is known unless it is refused in the words that a made-up one gets."""
    for place in PLACES:
        section, unknown = f"{FAMILY}: {place}", refusal(place, "zzz", folder)
        assert "zzz" in unknown
        words, keys = unknown.partition("zzz")[0], wanted.get(section) or wanted.get(FAMILY, ())
        yield section, [k for k in sorted(keys) if not refusal(place, k, folder).startswith(words)]

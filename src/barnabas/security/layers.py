"""Merges layers of client or listener settings, so that a later layer wins under any name.

A login, a certificate and a CA can each be set under several names. If the dicts were simply
merged, the name that `client_security` happens to prefer would win, whichever layer it came from. A
connector could then log in with its worker's credentials instead of its own.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, TypeVar

from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas
from barnabas.security.settings import CLIENT_NAMES, JAAS, SPELLINGS, names_a_user

Value = TypeVar("Value")

_USER: Final = {*SPELLINGS["username"], *SPELLINGS["kerberos_principal"]}
_PASSWORD: Final = {*SPELLINGS["password"], *SPELLINGS["kerberos_keytab"]}
_TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_KEY: Final = {*SPELLINGS["key_location"], *SPELLINGS["key_pem"]}
_CHAIN: Final = {*SPELLINGS["certificate_location"], *SPELLINGS["certificate_pem"]}
_KEYSTORE: Final = {*SPELLINGS["keystore_location"]}
_TRUST: Final = {*SPELLINGS["truststore_location"], *SPELLINGS["truststore_pem"]}
#: Pairs of sets of names. If a layer sets any name in the first set, all names in the second set
#: are dropped from earlier layers.
_REPLACES: Final = (
    *((set(names), set(names)) for names in SPELLINGS.values()),
    (_KEYSTORE, _KEY | _CHAIN),
    (_KEY, _KEY | _KEYSTORE),
    (_CHAIN, _CHAIN | _KEYSTORE),
    (_TRUST, _TRUST),
    (_USER | {_TOKEN_URL}, {"oauth_cb"}),
)


def merged(*layers: Mapping[str, Value]) -> dict[str, Value]:
    """Merge `layers`. A setting in a later layer replaces the equivalent ones of earlier layers.

    Names may have a prefix, such as `producer.`. Only names with the same prefix replace each
    other.
    """
    result: dict[str, Value] = {}
    for layer in layers:
        for prefix, given in _by_prefix(layer).items():
            for name in _replaced(given, str(result.get(prefix + _TOKEN_URL))):
                result.pop(prefix + name, None)
        result.update(layer)
    return result


def _by_prefix(layer: Mapping[str, object]) -> dict[str, dict[str, object]]:
    """The layer's non-empty security settings, grouped by the prefix of their names."""
    found: dict[str, dict[str, object]] = {}
    for key, value in layer.items():
        name = next((each for each in CLIENT_NAMES if f".{key}".endswith(f".{each}")), None)
        if name is not None and value:
            found.setdefault(key.removesuffix(name), {})[name] = value
    return found


def _replaced(given: Mapping[str, object], earlier_token_url: str) -> set[str]:
    """The names that must be dropped from earlier layers, because `given` overrides them."""
    names = {name for own, others in _REPLACES if own & given.keys() for name in others}
    has_user = bool(_USER & given.keys())
    # An invalid JAAS string can be ignored here, because no client will start with it.
    with suppress(SecurityConfigError):
        if JAAS in given and names_a_user(parse_jaas(str(given[JAAS])).options):
            names |= {*_USER, *_PASSWORD, "oauth_cb"}
            has_user = True
    if "sasl.username" in given and "sasl.password" in given:
        names.add(JAAS)
    # A token file (a `file:` token URL) is a complete login by itself. So drop it if this layer
    # names a user.
    if has_user and earlier_token_url.startswith("file:"):
        names.add(_TOKEN_URL)
    return names

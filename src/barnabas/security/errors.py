"""Errors of security settings and of logins. Their messages never contain a secret."""

from typing import Any, cast


class SecurityConfigError(ValueError):
    """A setting, key store or trust store cannot be used."""


class LoginFailed(Exception):
    """A SASL login failed: the credentials are wrong, or the peer broke the mechanism's rules."""


class TlsFailed(ConnectionError):
    """A TLS handshake or record was refused, by this side or the other."""


def is_refused_login(error: BaseException | None) -> bool:
    """Whether a cluster or a registry has refused a login, here or anywhere in the error's chain.

    That is never a record's failure, because every other record would fail too. So it uses no attempt,
    makes no dead letter and skips nothing. Such an error has a true `_refuses_login`, which its
    class declares, because a user's exception may do anything in `__getattr__`.
    """
    left, seen = [error], set[int]()
    while left:
        if (each := left.pop()) is None or id(each) in seen:
            continue
        if hasattr(type(each), "_refuses_login") and cast(Any, each)._refuses_login:
            return True
        seen.add(id(each))
        left += each.__cause__, None if each.__suppress_context__ else each.__context__
        left += each.exceptions if isinstance(each, BaseExceptionGroup) else ()
    return False

"""The controller's decisions about delegation tokens and the registration of controllers."""

import pytest

from barnabas.server.metadata.controller import tokens
from barnabas.server.metadata.controller.registration import unregister_controller
from barnabas.server.metadata.image.tokens import token_secret
from barnabas.server.metadata.record_types import RegisterControllerRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.server.metadata.cluster import image_of, replayed, settings

SETTINGS = tokens.TokenSettings("key", max_lifetime_ms=1000, renew_period_ms=100)
SECRET = token_secret("key", "id")


def token(owner="User:a", renewers=("User:r",), lifetime_ms=-1):
    return tokens.new_token(SETTINGS, owner, "User:q", renewers, lifetime_ms, 5000)


def with_token():
    return replayed(image_of(), tokens.create_token(image_of(), SETTINGS, "id", token()).records)


def code_of(decide, *arguments):
    with pytest.raises(KafkaError) as raised:
        decide(*arguments)
    return raised.value.code


def change(decide, image, principal, period_ms, now_ms, secret=SECRET):
    steps = decide(image, SETTINGS, secret, principal, period_ms, now_ms)
    with pytest.raises(StopIteration) as done:
        next(steps)
    return replayed(image, done.value.value.records), done.value.value.response


@pytest.mark.parametrize(
    ("lifetime_ms", "expiry", "last"), [(-1, 5100, 6000), (50, 5050, 5050), (2**63 - 1, 5100, 6000)]
)
def test_a_token_lifetime_is_capped_by_the_configs(lifetime_ms, expiry, last):
    made = token(lifetime_ms=lifetime_ms)
    assert (made.expiration_timestamp, made.max_timestamp) == (expiry, last)


def test_renewals_end_at_the_maximum_lifetime():
    image, expiry = with_token(), 5100
    for _ in range(12):
        before = expiry
        image, expiry = change(tokens.renew_token, image, "User:r", 10**9, before)
        assert expiry == min(before + 100, 6000)
    assert not tokens.remove_expired(image, 6000).records
    assert not replayed(image, tokens.remove_expired(image, 6001).records).delegation_tokens.tokens


@pytest.mark.parametrize("decide", [tokens.renew_token, tokens.expire_token])
@pytest.mark.parametrize(
    ("principal", "now_ms", "secret", "code"),
    [
        ("User:q", 5000, SECRET, ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH),
        ("User:a", 5101, SECRET, ErrorCode.DELEGATION_TOKEN_EXPIRED),
        ("User:a", 5000, token_secret("other key", "id"), ErrorCode.DELEGATION_TOKEN_NOT_FOUND),
    ],
)
def test_refused_changes(decide, principal, now_ms, secret, code):
    assert code_of(change, decide, with_token(), principal, 10, now_ms, secret) is code


def test_a_negative_period_removes_a_token():
    image, expiry = change(tokens.expire_token, with_token(), "User:a", -1, 5200)
    assert (expiry, dict(image.delegation_tokens.tokens)) == (5200, {})


def test_refused_tokens(monkeypatch):
    def refusal(made, image=None, given=SETTINGS):
        return code_of(tokens.create_token, image or image_of(), given, "new", made)

    assert refusal(token(owner="Group:a")) is ErrorCode.INVALID_PRINCIPAL_TYPE
    assert refusal(token(renewers=["Group:a"])) is ErrorCode.INVALID_PRINCIPAL_TYPE
    assert refusal(token(renewers=["User:r"] * 999)) is ErrorCode.POLICY_VIOLATION
    assert refusal(token(), image_of(level=13)) is ErrorCode.UNSUPPORTED_VERSION
    disabled = SETTINGS._replace(key="")
    assert refusal(token(), given=disabled) is ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED
    monkeypatch.setattr(tokens, "MAX_TOKENS", 1)
    assert refusal(token(), with_token()) is ErrorCode.POLICY_VIOLATION


def test_a_controller_is_unregistered_from_level_33_on():
    given = settings()
    other = given.node_id + 1
    image, older = (
        replayed(image_of(level=level), [RegisterControllerRecord(other)]) for level in (33, 32)
    )
    assert code_of(unregister_controller, older, given, other) is ErrorCode.UNSUPPORTED_VERSION
    assert code_of(unregister_controller, image, given, given.node_id) is ErrorCode.INVALID_REQUEST
    image = replayed(image, unregister_controller(image, given, other).records)
    missing = ErrorCode.CONTROLLER_ID_NOT_REGISTERED
    assert code_of(unregister_controller, image, given, other) is missing

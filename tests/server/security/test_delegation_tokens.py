"""Delegation tokens between a real node and our client."""

import pytest

from barnabas import AuthenticationFailed, KafkaError, sync
from barnabas.admin import NewTopic
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode
from tests.support.waiting import eventually

HOUR_MS = 3_600_000
SETTINGS = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
    "listener.name.plaintext.plain.sasl.jaas.config": (
        'PlainLoginModule required user_admin="p" user_alice="p" user_bob="p";'
    ),
    "connection.failed.authentication.delay.ms": 1,
    "authorizer.class.name": STANDARD_AUTHORIZER,
    "super.users": "User:admin",
    "barnabas.reserved.users": "node",
    "delegation.token.secret.key": "a long secret",
    "delegation.token.expiry.time.ms": HOUR_MS,
    "delegation.token.max.lifetime.ms": 2 * HOUR_MS,
    "delegation.token.expiry.check.interval.ms": 50,
}


@pytest.fixture(scope="module")
def broker():
    with Broker(SETTINGS) as running:
        yield running


def login(broker, mechanism, jaas):
    return sync.Admin(
        {
            "bootstrap.servers": broker.bootstrap_servers,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": mechanism,
            "sasl.jaas.config": jaas,
        }
    )


def as_user(broker, user):
    return login(broker, "PLAIN", f'PlainLoginModule required username="{user}" password="p";')


def code_of(call, *arguments, **options):
    with pytest.raises(KafkaError) as raised:
        call(*arguments, **options)
    return raised.value.code


@pytest.mark.effect_of(
    "delegation.token.secret.key",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
)
@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_a_token_logs_in_as_its_owner_until_it_is_removed(broker, mechanism):
    with as_user(broker, "admin") as admin:
        token = admin.create_delegation_token()
        assert token.expiry_timestamp - token.issue_timestamp == HOUR_MS
        assert token.max_timestamp - token.issue_timestamp == 2 * HOUR_MS
        with login(broker, mechanism, token.jaas_config) as holder:
            holder.create_topics([NewTopic(mechanism)])
            not_allowed = ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
            assert code_of(holder.create_delegation_token) is not_allowed
            assert code_of(holder.renew_delegation_token, token.hmac) is not_allowed
            assert code_of(holder.describe_delegation_tokens) is not_allowed
        wrong = token.jaas_config.replace('password="', 'password="x')
        with pytest.raises(AuthenticationFailed), login(broker, mechanism, wrong) as holder:
            holder.list_topics()
        admin.expire_delegation_token(token.hmac)
    with pytest.raises(AuthenticationFailed), login(broker, mechanism, token.jaas_config) as holder:
        holder.list_topics()


def test_open_resources_do_not_include_the_tokens_of_others():
    with (
        Broker(SETTINGS | {"allow.everyone.if.no.acl.found": "true"}) as broker,
        as_user(broker, "admin") as admin,
        as_user(broker, "bob") as bob,
    ):
        admin.create_delegation_token()
        own = bob.create_delegation_token()
        assert bob.describe_delegation_tokens() == [own]
        denied = ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED
        assert code_of(bob.create_delegation_token, owner="User:admin") is denied


@pytest.mark.effect_of("delegation.token.expiry.check.interval.ms")
def test_a_token_created_for_another_user_has_its_owners_rights(broker):
    denied = ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED
    with (
        as_user(broker, "admin") as admin,
        as_user(broker, "alice") as alice,
        as_user(broker, "bob") as bob,
    ):
        assert code_of(bob.create_delegation_token, owner="User:alice") is denied
        assert code_of(admin.create_delegation_token, owner="User:node") is denied
        token = admin.create_delegation_token(owner="User:alice", renewers=["User:carol"])
        assert (token.owner, token.requester) == ("User:alice", "User:admin")
        assert alice.describe_delegation_tokens() == [token]
        assert admin.describe_delegation_tokens(["User:carol"]) == [token]
        assert bob.describe_delegation_tokens() == []
        admin.create_topics([NewTopic("hidden")])
        with login(broker, "SCRAM-SHA-256", token.jaas_config) as holder:
            assert not holder.list_topics()  # the rights of the owner, not of the requester
        mismatch = ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
        assert code_of(bob.renew_delegation_token, token.hmac) is mismatch
        alice.renew_delegation_token(token.hmac, period_ms=1)
        eventually(lambda: not alice.describe_delegation_tokens())

"""Mapping rules give Kafka's names; tokens and certificates are read as people supply them."""

import json
import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from barnabas.host.credentials import oauth
from barnabas.host.credentials.certificates import make_authority
from barnabas.host.credentials.keystores import client_context
from barnabas.security.errors import LoginFailed, SecurityConfigError
from barnabas.security.principal_mapping import PrincipalMapper
from barnabas.security.settings import SaslSettings, TlsSettings, client_security, tls_settings


@pytest.mark.parametrize(
    ("rules", "subject", "name"),
    [  # the names are those of Kafka 4.3.1's SslPrincipalMapper
        (r"RULE:^CN=(\w+)$/$1/,DEFAULT", "CN=jörg", "CN=jörg"),
        (r"RULE:(?i)^cn=(é)$/$1/,DEFAULT", "CN=É", "CN=É"),
        (r"RULE:CN=(.*?),.*?/$1/", "CN=admin,O=guests", "adminO=guests"),
        (r"RULE:^CN=(.*?),?.*?/$1/", "CN=bob,O=x", "bob,O=x"),
        (r"RULE:.*/guest/", "CN=a", "guestguest"),
        (r"RULE:^CN=(?<n>[^,]+).*$/${n}/", "CN=a,O=b", "a"),
        (r"RULE:^CN=(a)(b)(c)(d)(e)(f)(g)(h)(i)(j)$/$10/", "CN=abcdefghij", "j"),
        (r"RULE:^CN=(a)$/$10$2/", "CN=a", "a0$2"),
    ],
)
def test_a_rule_gives_kafkas_name(rules, subject, name):
    assert PrincipalMapper(rules).name(subject) == name


@pytest.mark.parametrize("rule", ["[a-z&&[^x]]/a", "[[:alpha:]]/a", r"\p{L}/a", "(.*)/${n}"])
def test_a_rule_that_would_give_another_name_is_refused(rule):
    with pytest.raises(SecurityConfigError):
        PrincipalMapper(f"RULE:{rule}/")


def test_none_does_not_turn_off_the_check_of_host_names():
    assert tls_settings({"ssl.endpoint.identification.algorithm": None}).check_hostname


def test_pem_with_escaped_windows_line_ends():
    pem = make_authority("CA").certificate.replace("\n", r"\r\n")
    assert len(client_context(TlsSettings(truststore_pem=pem)).get_ca_certs()) == 1


def test_the_jwt_bearer_grant_is_refused():
    retriever = "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever"
    given = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": "http://127.0.0.1/token",
        "sasl.oauthbearer.jwt.retriever.class": retriever,
    }
    with pytest.raises(SecurityConfigError, match="jwt-bearer"):
        client_security(given)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_token_file_as_editors_save_it(tmp_path, encoding):
    (tmp_path / "token").write_text("a.b.c\r\n", encoding)
    settings = SaslSettings("OAUTHBEARER", token_url=(tmp_path / "token").as_uri())
    assert oauth.access_token(settings, 0).value == "a.b.c"


def test_a_token_is_used_until_it_expires_while_the_provider_is_down(monkeypatch):
    responses = [(200, b'{"access_token": "a", "expires_in": 100}'), *[(503, b"")] * 2]
    monkeypatch.setattr(oauth, "_tokens", {})
    monkeypatch.setattr(oauth, "_fetch", lambda *_: responses.pop(0))
    settings = SaslSettings("OAUTHBEARER", token_url="http://127.0.0.1/token")
    assert [oauth.access_token(settings, ms).value for ms in (0, 95_000, 99_999)] == ["a"] * 3
    with pytest.raises(OSError, match="503"):
        oauth.access_token(settings, 100_000)


def test_a_new_key_under_an_old_id_makes_the_keys_stale(tmp_path):
    old, new = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    key = jwt.algorithms.ECAlgorithm.to_jwk(old.public_key(), as_dict=True)
    keys = tmp_path / "keys"
    keys.write_text(json.dumps({"keys": [key | {"kid": "one"}]}))
    validator = oauth.JwtValidator(
        keys.as_uri(), tls=TlsSettings(), issuer=None, audience=(), subject_claim="sub", skew_s=0
    )
    validator.refresh()
    claims = {"sub": "a", "iat": 0, "exp": time.time() + 600}
    with pytest.raises(LoginFailed, match="signature"):
        validator.validate(jwt.encode(claims, jwt.Key.load(new, "ES256"), "ES256", {"kid": "one"}))
    assert validator.stale

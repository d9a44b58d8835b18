"""ACL hosts as CIDR ranges."""

from ipaddress import IPv4Address, IPv6Address
from random import Random

import pytest

from barnabas.security.acls import Acl, PatternType, Permission
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.principal import Principal
from barnabas.server.authorization.standard_authorizer import StandardAuthorizer

ALICE = Principal("User", "alice")


def acl(host, permission=Permission.ALLOW):
    topic = ResourceType.TOPIC
    return Acl(topic, "t", PatternType.LITERAL, str(ALICE), host, Operation.READ, permission)


def allows(acls, client):
    authorizer = StandardAuthorizer((), allow_if_no_acl=False)
    authorizer.load(acls)
    allowed = authorizer.authorize(ALICE, client, Operation.READ, ResourceType.TOPIC, "t")
    assert authorizer.authorize_any(ALICE, client, Operation.READ, ResourceType.TOPIC) == allowed
    return allowed


@pytest.mark.parametrize(("kind", "bits"), [(IPv4Address, 32), (IPv6Address, 128)])
def test_a_range_covers_the_addresses_with_its_prefix(kind, bits, seed):
    random = Random(seed)
    for _ in range(200):
        base, prefix = random.getrandbits(bits), random.randint(0, bits)
        flipped = random.randrange(bits)
        host, client = f"{kind(base)}/{prefix}", str(kind(base ^ (1 << flipped)))
        inside = flipped < bits - prefix
        assert acl(host).problem() is None
        assert allows([acl(host)], client) == inside
        assert allows([acl("*"), acl(host, Permission.DENY)], client) != inside


@pytest.mark.parametrize(
    ("host", "client", "inside"),
    [
        ("010.000.0.0/08", "10.255.255.255", True),
        ("10.0.0.0/8", "::ffff:10.0.0.0", True),
        ("[2001:DB8::]/32", "2001:db8:0:0:0:0:0:1%eth0", True),
        ("::ffff:10.0.0.1", "10.0.0.1", True),
        ("10.0.0.1", "::ffff:a00:1", True),
        ("::/0", "10.0.0.1", False),
        ("0.0.0.0/0", "::1", False),
    ],
)
def test_ranges_match_across_address_spellings_and_families(host, client, inside):
    assert allows([acl(host)], client) == inside


@pytest.mark.parametrize(
    "host",
    ["", "/", "10.0.0.0/33", "10.0.0/8", "10.0.0.0/255.0.0.0", "::/129", "::ffff:1.0.0.0/104"],
)
def test_a_malformed_range_is_refused(host):
    assert "host" in acl(host).problem()

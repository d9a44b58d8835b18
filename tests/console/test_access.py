"""The console stores no ACL that would not do what it says, and names what a deletion loses."""

import pytest

from barnabas.testing import Broker
from tests.console.running import console

DENY = {
    "principal": "User:alice",
    "permission": "deny",
    "operation": "read",
    "resource_type": "topic",
    "name": "orders",
    "pattern_type": "literal",
    "host": "*",
}


@pytest.fixture(scope="module")
def api():
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "offsets.topic.num.partitions": 1,
    }
    with Broker(settings) as broker, console(broker.bootstrap_servers) as found:
        yield found


def test_an_acl_that_would_deny_nothing_is_refused(api):
    for change, said in [
        ({"host": "localhost"}, "is no IP address"),
        ({"host": "127.0.0.0/88"}, "is no IP address"),
        ({"principal": "user:alice"}, "Write User:alice"),
        ({"principal": "User: alice"}, "Write User:alice"),
        ({"principal": "User:"}, "Write User:NAME"),
        ({"principal": "User:team-*"}, "taken literally"),
        ({"name": "*", "pattern_type": "prefixed"}, "matches no topic"),
        ({"name": "shop.*"}, "matches no topic"),
        ({"name": "orders,payments"}, "matches no topic"),
        ({"resource_type": "group", "name": "shop.*"}, "taken literally"),
        ({"resource_type": "cluster", "name": "kafka-cluster"}, "no operation read"),
    ]:
        assert said in api.error("create_acls", acls=[DENY, DENY | change])
    assert api("acls") == []


@pytest.mark.processes
def test_unusual_acls_are_stored_and_deleted_one_at_a_time(api):
    changes = [
        {},
        {"host": "::1"},
        {"principal": "User:*"},
        {"principal": "User:CN=*.example.com,O=A B"},
        {"principal": "Group:sales"},
        {"name": "*"},
        {"pattern_type": "prefixed"},
        {"operation": "all"},
        {"resource_type": "group", "name": "a b"},
    ]
    left = [DENY | change for change in changes]
    api("create_acls", acls=left)
    while left:
        assert sorted(api("acls"), key=left.index) == left
        assert api.request("delete_acl", left.pop(0))[0] == 200


def test_deleting_the_offsets_topic_warns_of_what_groups_lose(api):
    api("create_topic", name="orders")
    api("reset_offsets", name="billing", offsets=[["orders", 0, 0]])
    assert api("count_records", name="orders")["text"] == "0 records"
    text = api("count_records", name="__consumer_offsets")["text"]
    assert text.endswith(", with the committed offsets of every group")

"""Applications share a cluster, and each is deployed again while its old version runs."""

from contextlib import suppress

import pytest

from barnabas import AuthenticationFailed
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.operations.apply.deployment import new_tables
from barnabas.operations.apply.execution import Applier
from barnabas.operations.exits import Failure
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from barnabas.wire.lineage import OWNERS_TOPIC
from tests.operations.apply.deployed import UNCHANGED, Checkout, secured, with_scram
from tests.server.security.secured import connect
from tests.support.served import EITHER, FAST

SHOP = """
name: shop
topics: {payments: }
event_stores: {orders: }
queues: {emails: {group: workers}}
programs:
  api: {writes: [payments, orders, emails], transactional_id: tx-*}
  views: {reads: payments, streams: views}
"""
PRUNE = ("--prune", "--yes")


@pytest.fixture(autouse=True)
def no_worker(monkeypatch):
    for name in ("BARNABAS_CONNECT_URL", "BARNABAS_COMMAND_CONFIG"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOOK", "hunter1")


@pytest.fixture
def admin():
    with secured() as settings:
        yield settings


@pytest.fixture
def plain():
    with Broker(FAST) as broker:
        yield {"bootstrap.servers": broker.bootstrap_servers}


@pytest.fixture(params=EITHER)
def either(request, tmp_path):
    with with_scram(request.param, tmp_path) as settings:
        yield request.param, settings


def checkouts(tmp_path, barnabas, settings):
    return [Checkout(tmp_path / name, barnabas, settings) for name in ("shop", "blog", "ops")]


@pytest.mark.slow
def test_each_clash_is_refused_before_the_first_change(tmp_path, barnabas, plain):
    shop, blog, ops = checkouts(tmp_path, barnabas, plain)
    shop.deploy(SHOP)
    before = barnabas(plain, "export").out
    for text, thing in {
        "topics: {new: , payments: {partitions: 9}}": "topic payments",
        "topics: {views-2: }": "topic views-2",
        "queues: {thumbnails: {group: workers}}": "group workers",
        "queues: {emails: {group: own}}": "topic dlq.emails",
        "programs: {p: {group: work*}}": "group work*",
        "programs: {p: {streams: views-2}}": "transactional id views-2-*",
        "programs: {p: {transactional_id: tx-1}}": "transactional id tx-1",
    }.items():
        refused = blog.apply(f"name: blog\n{text}", "--yes")
        assert (refused.code, f"The {thing} belongs to shop" in refused.err) == (1, True)
    assert "belongs to shop" in ops.apply("queues: {emails: {group: workers, attempts: 2}}").err
    assert ops.apply(before, "--prune")[:2] == UNCHANGED
    assert ops.apply("{topics: {emails: }, event_stores: {}, groups: {}}", *PRUNE)[:2] == UNCHANGED
    assert barnabas(plain, "export").out == before
    reader = "{name: blog, queues: {payments: {group: own}}, programs: {p: {queue: payments}}}"
    assert "The topic payments belongs to shop." in blog.deploy(reader).err


@pytest.mark.slow
def test_a_topic_is_pruned_by_its_owner_and_can_be_handed_over(tmp_path, barnabas, plain):
    shop, blog, ops = checkouts(tmp_path, barnabas, plain)
    ops.deploy("topics: {free: }")
    shop.deploy("{name: shop, topics: {a: , b: , c: }}")
    blog.deploy("{name: blog, topics: {}, programs: {p: {reads: b}}}", *PRUNE)
    assert blog.apply("{name: blog, topics: {a: }}", "--take=a").code == 2
    assert "owner shop -> blog" in blog.deploy("{name: blog, topics: {a: }}", "--take=a", "-y").out
    assert "belongs to blog" in shop.apply("{name: shop, topics: {a: }}").err
    assert "blog uses it" in shop.deploy("{name: shop, topics: {}}", *PRUNE).err
    assert sorted(connect(plain)) == ["a", "b", "free"]


@pytest.mark.slow
@pytest.mark.parametrize("second", ["{name: blog, topics: {a: , b: }}", "topics: {}"])
def test_a_plan_is_checked_against_a_run_that_came_between(
    tmp_path, barnabas, plain, monkeypatch, second
):
    shop, blog, ops = checkouts(tmp_path, barnabas, plain)
    ops.deploy("topics: {a: }")

    def confirmed():
        shop.deploy("{name: shop, topics: {a: }}")
        return True

    async def risky(self, show, prepare=Applier.prepare):
        plan = await prepare(self, show)
        plan.risks += ["Really?"] * (self._spec.name != "shop")
        return plan

    monkeypatch.setattr("barnabas.cli.apply.command._confirmed", confirmed)
    monkeypatch.setattr(Applier, "prepare", risky)
    late = blog.apply(second, "--prune")
    assert (late.code, list(connect(plain))) == (int("blog" in second), ["a"])


@pytest.mark.slow
@pytest.mark.parametrize("is_recorded", [True, False])
def test_no_other_file_touches_an_applications_logins(tmp_path, barnabas, admin, is_recorded):
    shop, blog, ops = checkouts(tmp_path, barnabas, admin)
    shop.deploy(SHOP)
    if not is_recorded:  # This is what 0.7 leaves.
        assert barnabas(admin, "topics", "delete", OWNERS_TOPIC, "--yes").code == 0
    before, empty = (
        barnabas(admin, "export").out,
        "topics: {}\nevent_stores: {}\nusers: {}\nacls: []",
    )
    for text in (
        "users: {shop.api: {password: {env: HOOK}}}",
        "topics: {payments: }",
        "acls: {user: shop.api, operations: read, topic: x}",
        "acls: {user: kim, operations: delete, topic: payments}",
    ):
        refused = blog.apply(f"name: blog\n{text}")
        assert (refused.code > 0, "to shop" in refused.err) == (True, True)
    assert blog.apply(f"name: blog\n{empty}", *PRUNE)[:2] == UNCHANGED
    assert ops.apply(empty, *PRUNE)[:2] == UNCHANGED
    assert shop.apply(SHOP)[:2] == UNCHANGED
    assert barnabas(admin, "export").out == before


@pytest.mark.slow
def test_old_rights_and_passwords_work_until_they_are_retired(tmp_path, barnabas, either):
    shop, blog, _ = checkouts(tmp_path, barnabas, admin := either[1])
    file = "{name: shop, topics: {T: }, programs: {api: {writes: T}}}"
    old, new = file.replace("T", "old"), file.replace("T", "new")
    shop.deploy(old)
    assert "old belongs to shop" in blog.apply(old.replace("shop", "blog")).err
    store = blog.apply("{name: blog, event_stores: {s: }}")
    assert ("Apache Kafka has no event stores" in store.err) == (either[0] == "kafka")
    assert barnabas(admin, "quotas", "set", "--user=shop.api", "producer_byte_rate=99999").code == 0
    logins = [shop.settings("api")]
    for _ in range(2):
        shop.deploy(new, "--new-password=api")
        logins.append(shop.settings("api"))
    assert shop.apply(new)[:2] == UNCHANGED
    assert [list(connect(each)) for each in logins] == [["new", "old"]] * 3

    with Admin(logins[-1]) as thief:
        assert thief.list_topics()
        shop.deploy(new, "--new-password=api", "--retire")
        with suppress(AuthenticationFailed):  # It may have opened another connection.
            assert not thief.list_topics()
    for each in logins:
        with pytest.raises(AuthenticationFailed):
            connect(each)
    assert list(connect(shop.settings("api"))) == ["new"]
    with Admin(admin) as each:
        limited = sorted(quota.entity["user"] for quota in each.describe_client_quotas())
    assert (limited, shop.apply(new)[:3]) == (["shop.api", "shop.api~4"], (*UNCHANGED, ""))


@pytest.mark.slow
def test_a_rotation_that_dies_leaves_the_file_that_works(tmp_path, barnabas, admin, monkeypatch):
    shop, *_ = checkouts(tmp_path, barnabas, admin)
    shop.deploy(file := "{name: shop, topics: {t: }, programs: {api: {writes: t}}}")

    async def dies(self, plan, add=Applier.add):
        await add(self, plan)
        raise Failure("It died.")

    with monkeypatch.context() as patch:
        patch.setattr(Applier, "add", dies)
        assert shop.apply(file, "--new-password=api").code == 1
    assert (shop.apply(file, "--retire").code, list(connect(shop.settings("api")))) == (2, ["t"])
    shop.deploy(file, "--new-password=api", "--retire")
    assert list(connect(shop.settings("api"))) == ["t"]


@pytest.mark.slow
def test_a_queue_that_has_moved_loses_its_old_lag_when_it_is_retired(tmp_path, barnabas, plain):
    shop, *_ = checkouts(tmp_path, barnabas, plain)
    shop.deploy("{name: shop, queues: {old: {group: w, attempts: 3}}}")
    with Producer(plain) as producer:
        producer.send("old", b"job")
    moved = shop.deploy(file := "{name: shop, queues: {new: {group: w, attempts: 4}}}")
    assert "group w: share.delivery.count.limit 4" in moved.out
    assert "1 job left in its former topic old" in moved.err
    assert shop.apply(file, "--retire").code == 2
    shop.deploy(file, "--retire", "--yes")
    with Admin(plain) as each:
        assert {topic for topic, _ in each.list_share_group_offsets(["w"])["w"]} == {"new"}


@pytest.mark.slow
def test_a_webhooks_topic_is_made_and_takes_the_largest_events(tmp_path, barnabas, plain):
    shop, *_ = checkouts(tmp_path, barnabas, plain)
    hook = "{scheme: github, secret: {env: HOOK}}"
    shop.deploy("{name: shop, topics: {a: , b: {configs: {max.message.bytes: 5000}}}}")
    file = f"{{name: shop, topics: {{a: , b: }}, webhooks: {{a: {hook}, b: {hook}, c: {hook}}}}}"
    shop.deploy(file)
    assert shop.apply(file, "--prune")[:2] == UNCHANGED
    with Admin(plain) as each:
        found = each.describe_configs([ConfigResource(ResourceType.TOPIC, name) for name in "abc"])
    sizes = {r.name: int(has["max.message.bytes"].value) >> 20 for r, has in found.items()}
    assert sizes == {"a": 26, "b": 0, "c": 26}


@pytest.mark.slow
@pytest.mark.parametrize("brokers_limit", [5000, 50 << 20])
def test_the_brokers_own_limit_stays_on_a_webhooks_topic(tmp_path, barnabas, brokers_limit):
    hook = "{scheme: github, secret: {env: HOOK}}"
    with Broker({"message.max.bytes": brokers_limit}) as broker:
        broker.create_topic("a")
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        shop, *_ = checkouts(tmp_path, barnabas, settings)
        shop.deploy(
            f"{{name: shop, topics: {{b: }}, webhooks: {{a: {hook}, b: {hook}, c: {hook}}}}}"
        )
        with Admin(settings) as each:
            found = each.describe_configs([ConfigResource(ResourceType.TOPIC, n) for n in "abc"])
    assert [int(has["max.message.bytes"].value) for has in found.values()] == [brokers_limit] * 3


@pytest.mark.release
def test_a_backup_has_the_owners(tmp_path, barnabas, plain):
    shop, blog, _ = checkouts(tmp_path, barnabas, plain)
    shop.deploy("{name: shop, topics: {a: }}")
    assert barnabas(plain, "backup", "create", store := str(tmp_path / "store")).code == 0
    assert barnabas({}, "backup", "restore", store, f"--data={tmp_path / 'data'}").code == 0
    with Broker(FAST, directory=tmp_path / "data") as broker:
        blog = Checkout(blog.folder, barnabas, {"bootstrap.servers": broker.bootstrap_servers})
        assert "a belongs to shop" in blog.apply("{name: blog, topics: {a: }}").err


def test_a_plan_says_that_a_renamed_topic_gets_another_table():
    old = {"name": "s", "connector.class": "SqlSink", "topics": "a"}
    assert "writes b to a table of its own" in new_tables(old, old | {"topics": "a, b"})[0]
    for kept in ({"table.name.format": "a"}, {"topics.to.tables.mapping": "b:a"}):
        assert not new_tables(old, old | {"topics": "b"} | kept)
    assert not new_tables({}, old)


@pytest.mark.slow
def test_a_login_that_cannot_read_the_owners_changes_nothing(tmp_path, barnabas, admin):
    shop, _, ops = checkouts(tmp_path, barnabas, admin)
    shop.deploy("{name: shop, topics: {t: }}")
    rights = "{user: kim, operations: [alter, describe-configs], topic: '*'}"
    ops.deploy(f"{{users: {{kim: {{password: {{env: HOOK}}}}}}, acls: {rights}}}")
    login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "kim", "sasl.password": "hunter1"}
    kim = Checkout(ops.folder, barnabas, admin | login)
    assert kim.apply("topics: {t: }")[:2] == UNCHANGED
    assert f"you need Read on {OWNERS_TOPIC}" in kim.apply("topics: {t: {partitions: 2}}").err
    ops.deploy(f"acls: {{user: kim, operations: all, topic: {OWNERS_TOPIC}, deny: true}}", "-y")
    ops.deploy("acls: {user: kim, operations: [alter, describe], cluster: true}")
    refused = kim.apply("name: blog", "--dry-run")
    assert (refused.code, "need Create and Write" in refused.err) == (1, True)


@pytest.mark.slow
def test_a_user_with_a_dot_in_its_name_does_not_stop_the_operators_file(tmp_path, barnabas, admin):
    *_, ops = checkouts(tmp_path, barnabas, admin)
    ops.deploy("{topics: {t: }, acls: {user: svc.billing, operations: write, topic: t}}")
    assert "may belong to svc" in ops.deploy("topics: {t: {partitions: 2}}").err

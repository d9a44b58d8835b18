"""The two Admins: settings, life, and that the blocking one is the asyncio one."""

import asyncio
import inspect
import os
import threading
from pathlib import Path

import pytest

import barnabas
import barnabas.admin
from barnabas import Admin, sync
from barnabas.client.admin import blocking
from barnabas.client.admin.settings import ADMIN, admin_settings
from barnabas.client.errors import CannotConnect, ClientError
from barnabas.testing import Broker
from tests.support.paths import REPOSITORY
from tools.generate_blocking_admin import formatted


def calls(face: type) -> dict[str, inspect.Signature]:
    return {
        name: inspect.signature(member)
        for name, member in inspect.getmembers(face, inspect.isfunction)
        if not name.startswith("_") and name not in ("start", "close")
    }


def test_both_admins_have_the_same_calls_with_the_same_signatures() -> None:
    asynchronous = calls(Admin)
    assert calls(sync.Admin) == asynchronous
    assert len(asynchronous) == 57
    assert all(inspect.iscoroutinefunction(getattr(Admin, name)) for name in asynchronous)
    assert not any(inspect.iscoroutinefunction(getattr(sync.Admin, name)) for name in asynchronous)


def test_the_blocking_admin_is_what_the_generator_writes() -> None:
    source = Path(blocking.__file__).read_text(encoding="utf-8")
    assert source == formatted(), "run tools/generate_blocking_admin.py"


def test_every_call_documents_its_errors_and_takes_a_timeout() -> None:
    for name, signature in calls(Admin).items():
        assert "timeout_ms" in signature.parameters, name
        assert "Raises" in (inspect.getdoc(getattr(Admin, name)) or ""), name


def test_all_exports_of_barnabas_admin_can_be_imported() -> None:
    for name in barnabas.admin.__all__:
        assert getattr(barnabas.admin, name) is not None
    assert barnabas.AdminError is barnabas.admin.AdminError


def test_settings_have_kafkas_names_or_pythons_spelling() -> None:
    given = admin_settings(
        {"bootstrap.servers": "a:1,b:2", "default.api.timeout.ms": "5000"},
        {"retries": 3, "client_id": "me", "request_timeout_ms": 100, "retry_backoff_ms": 7},
    )
    assert given.addresses == (("a", 1), ("b", 2))
    assert given.admin.retries == 3
    client = given.client
    assert (client.api_timeout_ms, client.request_timeout_ms) == (5000, 100)
    assert (client.client_id, client.retry_backoff_ms) == ("me", 7)


def test_an_unknown_setting_is_refused_with_the_nearest_name() -> None:
    with pytest.raises(ValueError, match="did you mean 'retry_backoff_ms'"):
        Admin(retry_backof_ms=1)
    with pytest.raises(ValueError, match=r"unknown setting 'linger\.ms'"):
        sync.Admin({"linger.ms": 5})
    with pytest.raises(ValueError, match="retries: -1"):
        Admin(retries=-1)


def test_the_docs_list_every_setting() -> None:
    page = (REPOSITORY / "docs" / "admin.md").read_text(encoding="utf-8")
    assert [name for name in ADMIN if name not in page] == []


def test_an_unreachable_cluster_is_reported_at_once() -> None:
    with pytest.raises(CannotConnect):
        sync.Admin(bootstrap_servers="127.0.0.1:1")

    async def main() -> None:
        async with Admin(bootstrap_servers="127.0.0.1:1"):
            raise AssertionError

    with pytest.raises(CannotConnect):
        asyncio.run(main())


def test_an_unstarted_or_closed_admin_raises_an_error() -> None:
    async def main(address: str) -> None:
        admin = Admin(bootstrap_servers=address)
        with pytest.raises(RuntimeError, match="not started"):
            await admin.list_topics()
        async with admin:
            with pytest.raises(RuntimeError, match="is already running"):
                await admin.start()
            assert await admin.list_topics() == {}
        await admin.close()
        with pytest.raises(RuntimeError, match="not started"):
            await admin.list_topics()

    with Broker() as broker:
        asyncio.run(main(broker.bootstrap_servers))
        with sync.Admin(bootstrap_servers=broker.bootstrap_servers) as blocking_admin:
            assert blocking_admin.list_topics() == {}
        blocking_admin.close()
        with pytest.raises(ClientError, match="is closed"):
            blocking_admin.list_topics()


def test_a_string_in_place_of_a_list_is_refused() -> None:
    with Broker() as broker, sync.Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        with pytest.raises(TypeError, match="give a list"):
            admin.delete_topics("orders")
        with pytest.raises(TypeError, match="give a list"):
            admin.delete_consumer_groups("orders")
        with pytest.raises(TypeError, match="16 bytes"):
            admin.describe_topics([b"orders"])


def test_threads_share_an_admin() -> None:
    found: list[list[str]] = []
    with Broker() as broker, sync.Admin(bootstrap_servers=broker.bootstrap_servers) as admin:

        def create(name: str) -> None:
            found.append(list(admin.create_topics([barnabas.admin.NewTopic(name, 1)])))

        threads = [threading.Thread(target=create, args=(f"t{n}",)) for n in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert sorted(found) == [[f"t{n}"] for n in range(8)]
        assert sorted(admin.list_topics()) == [f"t{n}" for n in range(8)]


@pytest.mark.processes
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_a_forked_process_must_create_its_own_admin() -> None:
    with Broker() as broker, sync.Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        reader, writer = os.pipe()
        child = os.fork()
        if child == 0:
            try:
                admin.list_topics()
            except ClientError as error:
                os.write(writer, str(error).encode())
            finally:
                os._exit(0)
        os.close(writer)
        assert b"make a new one" in os.read(reader, 1000)
        os.close(reader)
        os.waitpid(child, 0)
        assert admin.list_topics() == {}

"""The migrations of real Django applications stop no masked capture, and expose no masked value."""

import json
import os
import subprocess
import sys

import pytest

from tests.interop import outside
from tests.interop.connect.capturing import topics
from tests.interop.connect.databases import Postgres
from tests.interop.kafka import HOST
from tests.interop.mysql.servers import MariaDb
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.release, pytest.mark.timeout(900)]

SECRET = "hunter2"
MASKS = {
    "column.exclude.list": [
        "auth_user.password",
        "django_session.session_data",
        "oauth2_provider_application.client_secret",
        "otp_totp_totpdevice.key",
    ],
    "column.mask.with.8.chars": [
        "auth_user.last_name",
        "axes_accessattempt.username",
        "django_site.name",
        "oauth2_provider_accesstoken.token",
        "oauth2_provider_refreshtoken.token",
        "socialaccount_socialapp.secret",
        "socialaccount_socialtoken.token",
        "social_auth_association.secret",
    ],
    "column.mask.hash.v2.SHA-256.with.salt.s": [
        "auth_user.email",
        "account_emailaddress.email",
        "otp_email_emaildevice.email",
    ],
    "column.truncate.to.3.chars": ["django_celery_beat_periodictask.description"],
}
COLUMNS = sorted(name for names in MASKS.values() for name in names)


def migrate(server, database):
    engine, user = ("postgresql", "postgres") if isinstance(server, Postgres) else ("mysql", "root")
    login = {"HOST": HOST, "PORT": server.port, "USER": user, "NAME": database}
    job = {"database": {"ENGINE": f"django.db.backends.{engine}", **login}, "secret": SECRET}
    program = REPOSITORY / "tests/interop/migrations/migrate.py"
    done = subprocess.run(
        [sys.executable, program, json.dumps(job | {"masked": "|".join(COLUMNS)})],
        env=os.environ | {"PYTHONPATH": str(outside.DJANGO_APPLICATIONS.need())},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.parametrize("kind", [Postgres, MariaDb])
def test_one_connector_keeps_up_and_another_reads_all_migrations_later(kind, address, standalone):
    with kind() as server, standalone() as worker:
        database, names = server.database(), [f"{kind.__name__.lower()}_{n}" for n in range(2)]
        for number, name in enumerate(names, 100):
            own = {"slot.name": name} if kind is Postgres else {"database.server.id": str(number)}
            own |= {key: ",".join(rf"\w+\.{n}" for n in listed) for key, listed in MASKS.items()}
            worker.create(name, server.capture(database) | own | {"topic.prefix": name})
            eventually(
                lambda n=name: any(not o["offset"].get("snapshot") for o in worker.offsets(n))
            )
        worker.ask("PUT", f"/connectors/{names[1]}/stop")
        eventually(lambda: not worker.tasks(names[1]))
        report = migrate(server, database)
        assert report["filled"] == COLUMNS
        worker.ask("PUT", f"/connectors/{names[1]}/resume")
        for name in names:

            def has_ended(name=name):
                worker.wait_for(name, "RUNNING")
                return any(topics(address, rf"^{name}\.\w+\.the_end$").values())

            eventually(has_ended)
            found = topics(address, f"^{name}")
            tables = {topic.rpartition(".")[2] for topic, events in found.items() if events}
            assert tables >= {each.partition(".")[0] for each in COLUMNS}
            for topic, events in found.items():
                assert SECRET not in str([(e.key, e.value, e.headers) for e in events]), topic

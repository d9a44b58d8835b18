"""Capture from PostgreSQL resumes at offsets in the formats of earlier releases.

The fields and fingerprints are those that the releases stored for this table. Positions and ids
belong to one server, so they are filled in.
"""

import pytest

from tests.interop.connect.capturing import Database
from tests.interop.connect.databases import Postgres

pytestmark = pytest.mark.interop

CONFIG = {"column.exclude.list": "public.t.pin"}


@pytest.fixture(scope="module")
def server():
    with Postgres() as running:
        yield running


@pytest.mark.parametrize("release", ["de954c2d", "7db2bed1 to f1f78856"])
def test_capture_repeats_nothing_and_skips_nothing(server, release):
    with Database(server) as db:
        db.run("CREATE TABLE t (id int PRIMARY KEY, a numeric(5, 2), pin text)")
        db.run("INSERT INTO t VALUES (1, 1, 's')")
        with db.capture(**CONFIG) as source:
            db.read(source)
            ((key, today),) = source.commit()
        lsn, ((oid,),) = today["lsn_commit"], db.run("SELECT 't'::regclass::oid")
        offset = dict.fromkeys(("lsn", "lsn_proc", "lsn_commit"), lsn)
        if release != "de954c2d":
            offset |= {n: today[n] for n in ("system_id", "timeline", "database_oid", "slot")}
            offset["last_tx"] = f"@{lsn}:dbz_publication"
            offset["tables"] = f"{oid}:3:DxKqmbKNqLZEvfQdxC6v:05rycEvEx+Yt"
        db.run("INSERT INTO t VALUES (2, 2, 's')")
        with db.capture([(key, offset)], **CONFIG) as source:
            assert [each.value["after"] for each in db.read(source)] == [{"id": 2, "a": 2}]

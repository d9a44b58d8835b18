"""Migrations of a masked table commit between any two of PostgreSQL capture's queries."""

import random
from contextlib import suppress

import pytest

from barnabas.connect import ConnectError
from barnabas.connect.connectors.postgres import review
from barnabas.connect.connectors.postgres.catalog import Catalog
from barnabas.connect.connectors.postgres.connection import psycopg2
from barnabas.connect.errors import Unavailable
from tests.interop.connect.capturing import Database
from tests.interop.connect.databases import Postgres

pytestmark = pytest.mark.interop
HIDDEN = "hunter2"


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


class Migrations:
    """Each step is one transaction. `secret` is the present name of the masked data's column."""

    def __init__(self, db, chance):
        self.db, self.chance = db, chance
        self.secret, self.others, self.count, self.renames = "email", ["note"], 100, 0

    def step(self):
        secret, others, statements = self.secret, list(self.others), ["SET lock_timeout = 20"]
        for _ in range(self.chance.randint(1, 3)):
            self.count += 1
            new, other, draw = f"c{self.count}", self.chance.choice(others), self.chance.random()
            if draw < 0.3:
                statements.append(
                    f"ALTER TABLE t ADD {new} text" + self.chance.choice(["", " DEFAULT 'd'"])
                )
                others.append(new)
            elif draw < 0.38:
                statements.append(f"ALTER TABLE t RENAME {other} TO {new}")
                others[others.index(other)] = new
            elif draw < 0.46 and others[1:]:
                statements.append(f"ALTER TABLE t DROP {other}")
                others.remove(other)
            elif draw < 0.54:
                statements.append(f"ALTER TABLE t RENAME {secret} TO {new}")
                secret = new
            elif draw < 0.62:
                swap = (secret, new), (other, secret), (new, other)
                statements += [f"ALTER TABLE t RENAME {a} TO {b}" for a, b in swap]
                secret, others[others.index(other)] = other, secret
            else:
                statements.append(f"INSERT INTO t (id, {secret}) VALUES ({self.count}, '{HIDDEN}')")
        with suppress(psycopg2.errors.LockNotAvailable):  # A snapshot is reading the table.
            self.db.run("; ".join(statements))
            self.secret, self.others = secret, others
            self.renames += sum("RENAME email " in each for each in statements)


@pytest.mark.seeds(range(3), release=2, turn_s=20)
def test_no_moment_of_a_migration_sends_the_masked_column_in_clear(postgres, seed, monkeypatch):
    monkeypatch.setattr(review, "REVIEW_MS", 0)
    chance, rows, stops = random.Random(seed), Catalog.rows, []
    for _ in range(6):
        with Database(postgres) as db, monkeypatch.context() as patch:
            db.run("CREATE TABLE t (id int PRIMARY KEY, email text, note text)")
            db.run(f"INSERT INTO t SELECT n, '{HIDDEN}', '' FROM generate_series(1, 9) n")
            migrations = Migrations(db, chance)
            config = {
                "column.mask.with.3.chars": "public.t.email",
                "snapshot.on.schema.change": "true",
            }
            config["incremental.snapshot.chunk.size"] = "2"

            def racing(*given, step=migrations.step):
                if chance.random() < 0.1:
                    step()
                return rows(*given)

            with db.capture(**config) as source:
                patch.setattr(Catalog, "rows", racing)
                try:
                    for _ in range(40):
                        source.task._review.due_ms *= chance.random() < 0.3
                        assert HIDDEN not in str([(r.key, r.value) for r in source.poll()])
                        source.commit()
                except Unavailable:
                    continue
                except ConnectError as error:
                    stops.append((migrations.renames, str(error)))
    assert stops
    assert [text for renames, text in stops if not renames] == []

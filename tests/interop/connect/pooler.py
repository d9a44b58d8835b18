"""PgBouncer in transaction mode, as a process on loopback."""

import contextlib
import subprocess

import psycopg2

from tests.interop import outside
from tests.interop.connect.databases import USER
from tests.interop.kafka import HOST, free_port
from tests.support.waiting import eventually


@contextlib.contextmanager
def pooled(server, database, *, keeps_sessions=True):
    """Yields the port of a pool of one session, under the name `pool`.

    Without `keeps_sessions` it is reset after each transaction, as if each got another session.
    """
    program = outside.PGBOUNCER.need()
    port, users, config = free_port(), server.folder / "users", server.folder / "pool.ini"
    users.write_text('"postgres" ""\n')
    config.write_text(
        f"[databases]\npool = host={HOST} port={server.port} dbname={database}\n"
        f"[pgbouncer]\nlisten_addr = {HOST}\nlisten_port = {port}\nunix_socket_dir =\n"
        f"auth_type = trust\nauth_file = {users}\npool_mode = transaction\ndefault_pool_size = 1\n"
        f"server_reset_query_always = {int(not keeps_sessions)}\n"
    )

    def answers():
        with contextlib.suppress(psycopg2.Error):
            psycopg2.connect(host=HOST, port=port, user="postgres", dbname="pool").close()
            return True

    with subprocess.Popen([program, "-q", config], user=USER, cwd="/") as process:
        try:
            eventually(answers)
            yield port
        finally:
            process.kill()

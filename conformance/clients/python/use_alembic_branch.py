"""Alembic's command migrates a branch, and again after a reset. The parent's dump stays the same."""
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import psycopg

MIGRATIONS = [
    """
    op.add_column("customer", sa.Column("domain", sa.Text))
    op.execute("UPDATE customer SET domain = split_part(email, '@', 2)")
    op.alter_column("customer", "domain", nullable=False)
    """,
    """
    op.drop_column("customer", "email")
    op.drop_table("legacy")
    with op.get_context().autocommit_block():
        op.create_index("by_domain", "customer", ["domain"], postgresql_concurrently=True)
    """,
]
with socket.create_server(("127.0.0.1", 0)) as unused:
    BINARY, PORT = os.environ["REDOUBT_BIN"], str(unused.getsockname()[1])
os.environ.update(PGPORT=PORT, PGDATABASE="postgres")
ON_BRANCH = {**os.environ, "PGUSER": "postgres@migration"}


def run(*command, env=ON_BRANCH):
    return subprocess.run(command, env=env, check=True, stdout=subprocess.PIPE, text=True).stdout


def alembic(*words):
    return run(sys.executable, "-m", "alembic", *words)


def dump(env):
    # The key of \restrict differs in each dump.
    return [line for line in run("pg_dump", env=env).splitlines() if "restrict " not in line]


def migrate(parent):
    alembic("init", "migrations")
    Path("alembic.ini").write_text(Path("alembic.ini").read_text().replace("driver://user:pass@localhost/dbname", "postgresql+psycopg://"))
    for number, body in enumerate(MIGRATIONS, 1):
        Path(f"migrations/versions/{number}.py").write_text(
            "import sqlalchemy as sa\nfrom alembic import op\n"
            f"revision, down_revision = 'r{number}', {f'r{number - 1}' if number > 1 else None!r}\ndef upgrade():{body}"
        )

    parent.execute("CREATE TABLE customer AS SELECT id, id || '@shop' || id % 10 email FROM generate_series(1, 5000) id")
    parent.execute("CREATE TABLE legacy AS SELECT 1 id")
    before = dump(os.environ)
    parent.execute("SELECT redoubt_create_branch('migration')")
    for _ in range(2):
        assert dump(ON_BRANCH) == before
        alembic("upgrade", "head")
        assert alembic("current") == "r2 (head)\n"
        check = "SELECT count(*), to_regclass('legacy'), to_regclass('by_domain') FROM customer WHERE domain = 'shop7'"
        assert run("psql", "-XAtc", check) == "500||by_domain\n"
        assert dump(os.environ) == before
        parent.execute("SELECT redoubt_reset_branch('migration')")
    parent.execute("SELECT redoubt_drop_branch('migration')")


with tempfile.TemporaryDirectory() as project:
    os.chdir(project)
    with subprocess.Popen([BINARY, "start", "-D", "data", "-p", PORT, "-cunix_socket_directories=", "-carchive_mode=on"]) as server:
        try:
            while subprocess.run(["pg_isready", "-q"]).returncode != 0:
                assert server.poll() is None
            with psycopg.connect(autocommit=True) as connection:
                migrate(connection)
        finally:
            server.terminate()

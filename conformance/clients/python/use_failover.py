"""Drivers find the writer and a reader among the instances, and pools outlive a switchover and a kill."""
import asyncio
import os
import pathlib
import subprocess
import tempfile

import asyncpg
import psycopg
import sqlalchemy

BINARY, HOST, PORT = os.environ["REDOUBT_BIN"], "127.0.0.1", 19000
INSTANCES = [PORT + 2, PORT + 3]
WHO = "SELECT aurora_db_instance_identifier()"


async def check_roles(writer: str, reader: str) -> None:
    streams = ["psql", "-XAt", "-h", HOST, "-p", str(PORT), "-c", "SELECT state FROM pg_stat_replication", "postgres"]
    while subprocess.run(streams, capture_output=True).stdout != b"streaming\n":
        await asyncio.sleep(0.05)
    for wanted, expect in [("primary", writer), ("read-write", writer), ("standby", reader), ("read-only", reader)]:
        ports = ",".join(map(str, INSTANCES))
        with psycopg.connect(host=f"{HOST},{HOST}", port=ports, dbname="postgres", target_session_attrs=wanted) as found:
            assert found.execute(WHO).fetchone() == (expect,), wanted
        other = await asyncpg.connect(host=[HOST] * 2, port=INSTANCES, database="postgres", target_session_attrs=wanted)
        assert await other.fetchval(WHO) == expect, wanted
        await other.close()


async def main(data: str) -> None:
    await check_roles("instance-1", "instance-2")
    engine = sqlalchemy.create_engine(f"postgresql+psycopg://{HOST}:{PORT}/postgres", pool_pre_ping=True)
    async with asyncpg.create_pool(host=HOST, port=PORT, database="postgres", min_size=2) as pool:
        async with pool.acquire() as kept:
            statement = await kept.prepare(f"{WHO} || $1::int")
            assert await statement.fetchval(0) == "instance-10"
            subprocess.run([BINARY, "ctl", "failover", "-D", data], check=True, capture_output=True)
            assert await statement.fetchval(0) == "instance-20"
        await check_roles("instance-2", "instance-1")
        engine.connect().close()
        os.kill(int(pathlib.Path(data, "writer/pid").read_text()), 9)
        await check_roles("instance-1", "instance-2")
        assert await pool.fetchval(WHO) == "instance-1"
        with engine.connect() as connection:
            assert connection.scalar(sqlalchemy.text(WHO)) == "instance-1"


with tempfile.TemporaryDirectory() as home:
    start = [BINARY, "start", "-D", home, "-p", str(PORT), "--processes", "--readers", "1", "-cunix_socket_directories="]
    with subprocess.Popen(start, stderr=subprocess.DEVNULL) as cluster:
        try:
            asyncio.run(asyncio.wait_for(main(home), 120))
        finally:
            cluster.terminate()

"""AWS's advanced wrapper recognises a cluster, finds the writer and a reader, and follows a kill and a switchover."""
import os
import pathlib
import subprocess
import tempfile
import time

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"

import psycopg
from aws_advanced_python_wrapper import AwsWrapperConnection, release_resources
from aws_advanced_python_wrapper.errors import FailoverSuccessError

BINARY, HOST, PORT = os.environ["REDOUBT_BIN"], "127.0.0.1", 6890
PORTS = {"cluster": PORT, "instance-1": PORT + 2, "instance-2": PORT + 3}
# The default plugins. None of them calls AWS, nor does read_write_splitting.
PLUGINS = "initial_connection,aurora_connection_tracker,failover_v2,host_monitoring_v2"
WHO = "SELECT aurora_db_instance_identifier()"
WRITE = "INSERT INTO writes VALUES (aurora_db_instance_identifier()) RETURNING instance"


def psycopg_connect(host: str, **options) -> psycopg.Connection:
    """The wrapper gives all instances one port; on one machine each has its own. No name is looked up."""
    return psycopg.connect(**{**options, "host": HOST, "port": PORTS[host]})


def connect(host: str, plugins: str = PLUGINS) -> AwsWrapperConnection:
    return AwsWrapperConnection.connect(psycopg_connect, host=host, user="postgres", dbname="postgres", plugins=plugins,
                                        cluster_instance_host_pattern="?", autocommit=True)


def ask(connection: AwsWrapperConnection, sql: str) -> str:
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


def psql(sql: str) -> str:
    command = ["psql", "-XAt", "-h", HOST, "-p", str(PORT), "-U", "postgres", "-c", sql, "postgres"]
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()


def wait_for_reader() -> None:
    deadline = time.monotonic() + 60
    while psql("SELECT count(*) FROM aurora_replica_status(), pg_stat_replication WHERE state = 'streaming'") != "2":
        assert time.monotonic() < deadline, "no reader follows"
        time.sleep(0.1)


def check_failover(connection: AwsWrapperConnection, writer: str, may_move: bool = False) -> None:
    """A switchover moves the session, which the wrapper does not notice."""
    try:
        assert ask(connection, WRITE) == writer
    except FailoverSuccessError:
        connection.autocommit = True
        assert ask(connection, WRITE) == writer
    else:
        assert may_move, "the wrapper has not failed over"


def main(data: str) -> None:
    wait_for_reader()
    psql("SET synchronous_commit = remote_apply; CREATE TABLE writes (instance text)")
    with connect("cluster", f"read_write_splitting,{PLUGINS}") as split:
        for is_read_only, expect in [(True, "instance-2"), (False, "instance-1")]:
            split.read_only = is_read_only
            assert ask(split, WHO) == expect
    with connect("instance-2") as connection:
        check_failover(connection, "instance-1")
        os.kill(int(pathlib.Path(data, "writer/pid").read_text()), 9)
        check_failover(connection, "instance-2")
        wait_for_reader()
        subprocess.run([BINARY, "ctl", "failover", "-D", data], check=True, capture_output=True)
        check_failover(connection, "instance-1", may_move=True)
        wait_for_reader()
        os.kill(int(pathlib.Path(data, "writer/pid").read_text()), 9)
        check_failover(connection, "instance-2")
    assert psql("SELECT count(*) FROM writes") == "4"


with tempfile.TemporaryDirectory() as home:
    start = [BINARY, "start", "-D", home, "-p", str(PORT), "--processes", "--readers", "1", "-cunix_socket_directories="]
    with subprocess.Popen([*start, "-credoubt.writer_lease_ms=60s"], stderr=subprocess.DEVNULL) as cluster:
        try:
            main(home)
        finally:
            release_resources()
            cluster.terminate()

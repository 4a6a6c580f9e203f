"""pgbench through a cluster's Service, with a record of every commit that it has seen acknowledged."""

import subprocess
import threading
import time
from pathlib import Path

from kube import run, wait_for

CLIENTS = 2
TABLES = """
    CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
    INSERT INTO accounts SELECT generate_series(1, 1000);
    CREATE TABLE ledger (id bigint PRIMARY KEY, account int, amount int)"""
WRONG_BALANCES = """
    SELECT count(*) FROM accounts LEFT JOIN (SELECT account, sum(amount) FROM ledger GROUP BY 1) booked ON account = id
    WHERE balance <> coalesce(sum, 0)"""


def sql(uri, text):
    return run("psql", "-XAtq", uri, "-c", text)


def rows(uri):
    """The ids in the ledger, if the balances agree with it."""
    wrong, *ids = wait_for("the ledger can be read", lambda: sql(uri, f"{WRONG_BALANCES}; SELECT id FROM ledger")).split()
    assert wrong == "0", f"{wrong} balances differ from the ledger"
    return set(map(int, ids))


class Client(threading.Thread):
    """pgbench ends with its connection, and is started again."""

    def __init__(self, uri):
        super().__init__(daemon=True)
        self.uri, self.is_stopping, self.process = uri, threading.Event(), None
        self.ids, self.times = [], []
        self.lost_connections = 0
        self.start()

    def run(self):
        command = ["pgbench", "-n", "-T", "86400", "--random-seed=rand", "-f", Path(__file__).with_name("transfer.sql"), self.uri]
        while not self.is_stopping.wait(0.1):
            before = len(self.ids)
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as self.process:
                for line in self.process.stdout:
                    if line.startswith("acknowledged"):
                        self.times.append(time.monotonic())
                        self.ids.append(int(line.split()[1]))
            self.lost_connections += len(self.ids) > before and not self.is_stopping.is_set()

    def stop(self):
        self.is_stopping.set()
        while self.is_alive():
            if self.process:
                self.process.kill()
            self.join(0.1)


class Load:
    def __init__(self, uri):
        self.clients = [Client(uri) for _ in range(CLIENTS)]

    def acknowledged(self):
        return {row for client in self.clients for row in client.ids}

    def goes_on(self, commits=5):
        goals = {client: len(client.ids) + commits for client in self.clients}
        wait_for("every client commits", lambda: all(len(client.ids) >= goal for client, goal in goals.items()))

    def stop(self):
        for client in self.clients:
            client.stop()

    def summary(self):
        pause_s = max(after - before for client in self.clients for before, after in zip(client.times, client.times[1:]))
        lost = sum(client.lost_connections for client in self.clients)
        return f"longest pause {pause_s:.1f} s, {len(self.acknowledged())} commits checked, {lost} connections lost"

#!/usr/bin/env python3
"""Times many kinds of work on two servers in turns. Needs psycopg 3, and servers of version 18 with the settings in
bench/src/scenarios/wide.rs. Drops and creates the database `wide`.

Prints a line for each job: its name, its seconds on each server, and how the results differ if they do, separated by tabs.
"""

import argparse
import importlib
import os
import re
import sys
import time

import psycopg

import common

GROUPS = ["application", "data_types", "indexes", "extensions", "commands"]


def perform(work, connection, port):
    """Returns the seconds that the work took, and its result or error."""
    started, result = time.monotonic(), None
    try:
        for step in work if isinstance(work, list) else [work]:
            if callable(step):
                result = step(connection, port)
            else:
                cursor = connection.execute(step.replace("$port", port))
                result = cursor.fetchall() if cursor.description else None
    except psycopg.Error as error:
        connection.execute("rollback")
        result = Failure(f"ERROR {error.sqlstate} {str(error).splitlines()[0]}")
    return time.monotonic() - started, result


class Failure(str):
    """An error in the place of a result."""


def run_job(name, job, connection, port):
    preparation, work = job if isinstance(job, tuple) else ([], job)
    seconds, result = perform(preparation, connection, port)
    for _ in range(1 + name.endswith("?")):
        if not isinstance(result, Failure):
            seconds, result = perform(work, connection, port)
    return seconds, result


def connect_to_new_database(port, setup):
    with psycopg.connect(port=port, dbname="postgres", autocommit=True) as admin:
        admin.execute("drop database if exists wide with (force)")
        admin.execute("create database wide")
    connection = psycopg.connect(port=port, autocommit=True, prepare_threshold=None, options="-c statement_timeout=120s")
    for statement in setup:
        connection.execute(statement)
    return connection


def run_group(group, pattern, ports):
    """Returns the number of jobs that failed or whose results differ."""
    module, failures = importlib.import_module(group), 0
    wanted = [name for name in module.JOBS if re.search(pattern, f"{group}/{name}")]
    if not wanted:
        return 0
    servers = [(connect_to_new_database(port, module.SETUP), port) for port in ports]
    for name, job in module.JOBS.items():
        if name in wanted or getattr(module, "JOBS_DEPEND_ON_EARLIER_ONES", False) and not name.endswith("?"):
            (first, expected), (second, found) = (run_job(name, job, *server) for server in servers)
            differs = found != expected or isinstance(found, Failure)
            failures += differs
            if name in wanted or differs:
                difference = f"{found!r:.150} against {expected!r:.150}" if differs else ""
                print(f"{group}/{name.rstrip('?')}\t{first:.4f}\t{second:.4f}\t{difference}", flush=True)
        if name == wanted[-1]:
            break
    for connection, _ in servers:
        connection.close()
    return failures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ports", nargs=2, help="PostgreSQL's port and Redoubt's")
    parser.add_argument("--programs", required=True, help="the directory of PostgreSQL's client programs")
    parser.add_argument("--scale", type=int, default=10, help="1 is small and 10 is large")
    parser.add_argument("--jobs", default="", help="a regular expression that selects among the names group/job")
    arguments = parser.parse_args()
    common.PROGRAMS, common.SCALE = arguments.programs, arguments.scale
    os.environ.update(PGHOST="127.0.0.1", PGUSER="postgres", PGDATABASE="wide")
    return sum(run_group(group, arguments.jobs, arguments.ports) for group in GROUPS)


if __name__ == "__main__":
    sys.exit(main() > 0)

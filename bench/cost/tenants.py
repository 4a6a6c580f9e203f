#!/usr/bin/env python3
"""Instructions of small jobs in a database with a schema for each tenant. See bench/README.md."""

import argparse
import tempfile
from pathlib import Path

from count import HERE, Counts, Load, count_load
from servers import Redoubt, run, wait_until

TABLES_PER_SCHEMA = 100
SCHEMAS = (1, 1000)
# A job may cost this many times as much beside the larger number of schemas.
MAX_RATIO = 1.5
TRANSACTIONS = 80

CREATE_SCHEMAS = """
DO $$ BEGIN
    FOR s IN 1..{schemas} LOOP
        EXECUTE format('CREATE SCHEMA tenant%s', s);
        FOR t IN 1..{tables} LOOP
            EXECUTE format('CREATE TABLE tenant%s.t%s (id int PRIMARY KEY, name text)', s, t);
        END LOOP;
        COMMIT;
    END LOOP;
END $$
"""
# Each run of pgbench needs names of its own, which come from a sequence. The drops follow the creations' order.
JOBS = {
    "connect": "SELECT 1;",
    "short_query": "SELECT name FROM tenant1.t1 WHERE id = 1;",
    "temporary_table": "CREATE TEMPORARY TABLE scratch (id int) ON COMMIT DROP;",
    "create_table": "SELECT nextval('created') AS n \\gset\nCREATE TABLE tenant1.new:n (id int PRIMARY KEY, name text);",
    "drop_table": "SELECT nextval('dropped') AS n \\gset\nDROP TABLE tenant1.new:n;",
}


def count_jobs(binary: Path, schemas: int, reports: Path) -> Counts:
    reports.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as home:
        server = Redoubt(Path(home), Path(run(HERE / "../../tools/fetch-postgresql")), binary)
        # Coalescing a long log and saving the file cache's index would count too, and depend on bytes, not on tables.
        server.command += ["-c", "redoubt.log_lazy_size=16MB", "-c", "redoubt.file_cache_size=0"]
        with server.running(is_counted=False):
            server.psql("-c", CREATE_SCHEMAS.format(schemas=schemas, tables=TABLES_PER_SCHEMA))
            server.psql("-c", "CREATE SEQUENCE created; CREATE SEQUENCE dropped")
            wait_until("the end of coalescing", server.is_idle)
        counts: Counts = {}
        with server.running(is_counted=True):
            for name, text in JOBS.items():
                script = Path(home, f"{name}.sql")
                script.write_text(text)
                options = ["--no-vacuum", f"--file={script}", *(["--connect"] if name == "connect" else [])]
                counts |= count_load(server, Load(name, options, TRANSACTIONS), reports)
        return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("reports", type=Path, help="the directory for each job's list of functions")
    arguments = parser.parse_args()
    few, many = (count_jobs(arguments.binary.resolve(), n, arguments.reports / str(n)) for n in SCHEMAS)
    print(f"{'tables':18}", *(f"{n * TABLES_PER_SCHEMA:10,}" for n in SCHEMAS), " ratio")
    for name in JOBS:
        print(f"  {name:16} {few[name]:10,} {many[name]:10,} {many[name] / few[name]:6.2f}")
    print(f"Each job's functions are in {arguments.reports}")
    if above := [name for name in JOBS if many[name] > MAX_RATIO * few[name]]:
        raise SystemExit(f"more than {MAX_RATIO} times the instructions: {', '.join(above)}")


if __name__ == "__main__":
    main()

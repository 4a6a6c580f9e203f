#!/usr/bin/env python3
"""Instructions for one transaction of each load, beside PostgreSQL's. See bench/README.md."""

import argparse
import hashlib
import json
import re
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import geometric_mean

from servers import Cluster, PostgreSQL, Redoubt, Server, run

HERE = Path(__file__).resolve().parent
CEILINGS = HERE / "ceilings.json"
SETS = ("core", "application", "tpcc", "locale", "memory", "cluster")
# This set counts simulated cache misses instead of instructions.
CACHE_MISS_SET = "memory"
WRITING = ("update", "update_key", "insert_child", "upsert", "tpcb")
# Background work makes the counts vary.
HEADROOM = 1.15
Counts = dict[str, int]


@dataclass
class Load:
    """A script of pgbench. Its comments may give `pgbench: OPTIONS` and `transactions: N`."""

    name: str
    options: list[str]
    transactions: int

    @staticmethod
    def read(path: Path) -> "Load":
        notes = dict(re.findall(r"^-- (\w+): (.*)", path.read_text(), re.MULTILINE))
        options = ["--no-vacuum", "--protocol=prepared", "--random-seed=1", *notes.get("pgbench", "").split()]
        if not any(option.startswith("--builtin") for option in options):
            options.append(f"--file={path}")
        return Load(path.stem.partition("-")[2], options, int(notes.get("transactions", 400)))


def count_load(server: Server, load: Load, reports: Path) -> Counts:
    """Connecting and planning drop out of the difference between a long and a short run."""
    few = max(load.transactions // 8, 10)
    short, long = ([*load.options, f"--transactions={n}"] for n in (few, few + load.transactions))
    if server.counts_cache_misses():
        # With the same seed, the long run would begin with the rows that the short one has left in the cache.
        short.append("--random-seed=2")
    server.pgbench(*long)
    counts: Counts = {}
    for part in sorted(set(server.processes().values())):
        base, profile = server.profile(part, short, long)
        profile.subtract(base)
        if profile.total() <= 0:
            raise SystemExit(f"{load.name}{part}: the long run cost no more than the short one")
        (reports / f"{load.name}{part}.txt").write_text(profile.report(load.transactions))
        counts[load.name + part] = profile.total() // load.transactions
    return counts


def count_set(new_server: Callable[[Path], Server], directory: Path, loads: list[Load], reports: Path) -> Counts:
    reports.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as home:
        server = new_server(Path(home))
        with server.running(is_counted=False):
            server.psql("-f", directory / "setup.psql")
            if any(load.name == "tpcb" for load in loads):
                server.pgbench("--initialize", "--scale=2")
            server.psql("-c", "VACUUM ANALYZE")
        if directory.name == CACHE_MISS_SET:
            server.simulate_caches()
        with server.running(is_counted=True):
            if (directory / "warm.psql").exists():
                server.psql("-f", directory / "warm.psql")
            return {name: count for load in loads for name, count in count_load(server, load, reports).items()}


def count_postgresql(programs: Path, directory: Path, loads: list[Load], reports: Path) -> Counts:
    """Its counts are kept until its version or the loads change."""
    sources = [path.read_text() for path in (*sorted(directory.iterdir()), HERE.parent / "loads/tpcc/setup.sql")]
    key = repr((run(programs / "postgres", "--version"), [load.name for load in loads], sources))
    kept = reports / f"{hashlib.sha256(key.encode()).hexdigest()[:16]}.json"
    if not kept.exists():
        counts = count_set(lambda home: PostgreSQL(home, programs), directory, loads, reports)
        kept.write_text(json.dumps(counts))
    return dict(json.loads(kept.read_text()))


def show(title: str, theirs: Counts, ours: Counts) -> None:
    ratios = {name: ours[name] / theirs[name] for name in ours}
    print(f"{title:18} PostgreSQL    Redoubt  ratio")
    for name, ratio in ratios.items():
        print(f"  {name:16} {theirs[name]:10,} {ours[name]:10,} {ratio:6.2f}")
    print(f"  {'geometric mean':38} {geometric_mean(ratios.values()):6.2f}", flush=True)
    if all(name in ratios for name in WRITING):
        print(f"  {'of the five that write':38} {geometric_mean(ratios[name] for name in WRITING):6.2f}", flush=True)


def check_ceilings(counts: Counts, accept: bool) -> None:
    ceilings = json.loads(CEILINGS.read_text())
    if accept:
        ceilings |= {name: int(round(count * HEADROOM, -2 if count > 1000 else 0)) for name, count in counts.items()}
        CEILINGS.write_text(json.dumps(ceilings, indent=2) + "\n")
    if above := [name for name, count in counts.items() if count > ceilings.get(name, 0)]:
        raise SystemExit(f"above their ceilings: {', '.join(above)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("reports", type=Path, help="the directory for each load's list of functions")
    parser.add_argument("--only", default=",".join(SETS), help="sets and loads, separated by commas")
    parser.add_argument("--accept", action="store_true", help="record new ceilings")
    arguments = parser.parse_args()
    if not shutil.which("valgrind"):
        parser.error("valgrind is not installed")
    sets = {name: [Load.read(path) for path in sorted((HERE / "loads" / name).glob("*.sql"))] for name in SETS}
    only = set(arguments.only.split(","))
    if unknown := only - {*sets, *(load.name for loads in sets.values() for load in loads)}:
        parser.error(f"no such set or load: {', '.join(sorted(unknown))}")
    programs, binary = Path(run(HERE / "../../tools/fetch-postgresql")), arguments.binary.resolve()
    counts: Counts = {}
    for name, loads in sets.items():
        if chosen := [load for load in loads if only & {name, load.name}]:
            directory = HERE / "loads" / name
            if name == "cluster":
                ours = count_set(lambda home: Cluster(home, programs, binary), directory, chosen, arguments.reports)
                print(name, *(f"  {load:27} {count:10,}" for load, count in ours.items()), sep="\n")
            else:
                ours = count_set(lambda home: Redoubt(home, programs, binary), directory, chosen, arguments.reports)
                show(name, count_postgresql(programs, directory, chosen, arguments.reports / "postgresql"), ours)
            counts |= ours
    if len(counts) == 1:
        print(*(arguments.reports / f"{next(iter(counts))}.txt").read_text().splitlines()[:31], sep="\n")
    print(f"Each load's functions are in {arguments.reports}")
    check_ceilings(counts, arguments.accept)


if __name__ == "__main__":
    main()

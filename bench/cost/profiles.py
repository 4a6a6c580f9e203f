"""Reads callgrind's files, and lists what one transaction spends in each function."""

import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

Call = tuple[str, str]
LEAST_INSTRUCTIONS = 15
# Reads and writes of data that miss the simulated last-level cache.
CACHE_MISS_EVENTS = ("DLmr", "DLmw")


@dataclass
class Profile:
    """Instructions of each function's own code; calls and their instructions by caller and callee."""

    own: Counter[str] = field(default_factory=Counter)
    calls: Counter[Call] = field(default_factory=Counter)
    below: Counter[Call] = field(default_factory=Counter)

    def total(self) -> int:
        """Leaves out memset, for which callgrind may count an instruction for each byte."""
        return sum(count for name, count in self.own.items() if "__memset" not in name)

    def add(self, other: "Profile") -> None:
        self.own.update(other.own)
        self.calls.update(other.calls)
        self.below.update(other.below)

    def subtract(self, other: "Profile") -> None:
        self.own.subtract(other.own)
        self.calls.subtract(other.calls)
        self.below.subtract(other.below)

    def report(self, transactions: int) -> str:
        """The dearest functions, then each function with those that it calls."""
        least = min(LEAST_INSTRUCTIONS * transactions, self.total() // 200)
        inclusive = self.own.copy()
        called: Counter[str] = Counter()
        callees: dict[str, Counter[str]] = defaultdict(Counter)
        for (caller, callee), count in self.below.items():
            inclusive[caller] += count
            called[callee] += self.calls[caller, callee]
            callees[caller][callee] = count

        def line(count: int, calls: int, name: str) -> str:
            return f"{count / transactions:9.1f} {calls / transactions:8.1f}  {name.replace('redoubt_', '')}"

        lines = ["      own    calls"]
        lines += [line(count, called[name], name) for name, count in self.own.most_common(100) if count >= least]
        lines += ["", "inclusive    calls"]
        for name, count in inclusive.most_common():
            dear = [(callee, below) for callee, below in callees[name].most_common() if below >= least]
            if dear and count * 200 >= self.total():
                lines.append(line(count, called[name], name))
                lines += [line(below, self.calls[name, callee], f"    {callee}") for callee, below in dear]
        return "\n".join(lines) + "\n"


def read(path: Path) -> Profile:
    """Counts cache misses if the file has them, and otherwise instructions."""
    profile, columns = Profile(), [1]
    names: dict[str, str] = {}
    current = {"fn": "", "cfn": ""}
    follows_call = False
    for line in path.read_text(errors="replace").splitlines():
        if line and line[0] in "0123456789+-*":
            # A line omits trailing zeros.
            fields = line.split()
            count = sum(int(fields[column]) for column in columns if column < len(fields))
            if follows_call:
                profile.below[current["fn"], current["cfn"]] += count
            else:
                profile.own[current["fn"]] += count
            follows_call = False
        elif named := re.match(r"(c?fn)=(\(\d+\)) ?(.*)", line):
            current[named[1]] = names.setdefault(named[2], named[3])
        elif line.startswith("events:"):
            columns = [column for column, event in enumerate(line.split()) if event in CACHE_MISS_EVENTS] or [1]
        elif line.startswith("calls="):
            profile.calls[current["fn"], current["cfn"]] += int(line[6:].split()[0])
            follows_call = True
    return profile

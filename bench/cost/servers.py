"""Redoubt and PostgreSQL under callgrind."""

import ctypes
import os
import platform
import socket
import struct
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import profiles
from profiles import Profile

WAIT_SECONDS = 600
# Lets deferred work count for the run that caused it.
SETTLE_SECONDS = 2


def run(*command: str | Path, user: str | None = None) -> str:
    done = subprocess.run(command, capture_output=True, text=True, user=user, cwd="/", check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(map(str, command))}\n{done.stderr}")
    return done.stdout.strip()


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting for {what}")
        time.sleep(0.05)


def hide_vdso() -> None:
    """Makes prctl(PR_GET_AUXV) fail. rustix would find the vDSO by it, which valgrind has unmapped."""
    prctl = {"x86_64": 157, "aarch64": 167}[platform.machine()]
    load, jump_if_equal, answer = 0x20, 0x15, 0x06
    get_auxv, einval, allow = 0x41555856, 0x50016, 0x7FFF0000
    set_no_new_privs, set_seccomp, filter_mode = 38, 22, 2
    steps = [
        (load, 0, 0, 0),
        (jump_if_equal, 0, 3, prctl),
        (load, 0, 0, 16),
        (jump_if_equal, 0, 1, get_auxv),
        (answer, 0, 0, einval),
        (answer, 0, 0, allow),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program, libc = struct.pack("HP", len(steps), ctypes.addressof(code)), ctypes.CDLL(None)
    if libc.prctl(set_no_new_privs, 1, 0, 0, 0) or libc.prctl(set_seccomp, filter_mode, program):
        raise OSError("the kernel refuses a seccomp filter")


class Server(ABC):
    """A server with its files in `home`. `programs` is the directory of PostgreSQL's programs."""

    def __init__(self, home: Path, programs: Path, command: list[str | Path], user: str | None = None) -> None:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port = str(probe.getsockname()[1])
        self.home, self.programs, self.user, self.pid = home, programs, user, 0
        self.environment = dict(os.environ)
        self.address = f"host=127.0.0.1 port={port} user=postgres dbname=postgres"
        self.callgrind = ["valgrind", "-q", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={home}/out.%p"]
        self.command = [*command, "-D", home / "data", "-p", port]
        for setting in ("shared_buffers=256MB", "autovacuum=off", f"unix_socket_directories={home}"):
            self.command += ["-c", setting]

    def psql(self, *arguments: str | Path) -> str:
        return run("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", *arguments, self.address)

    def pgbench(self, *arguments: str) -> None:
        run(self.programs / "pgbench", *arguments, self.address)

    def simulate_caches(self) -> None:
        """Makes profiles count misses of the last-level cache. The sizes are fixed, so that machines agree."""
        self.callgrind += ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=2097152,16,64"]

    def counts_cache_misses(self) -> bool:
        return "--cache-sim=yes" in self.callgrind

    def processes(self) -> dict[int, str]:
        """Each one's part. Parts are counted apart, and their names are appended to the load's."""
        return {self.pid: ""}

    def is_idle(self) -> bool:
        def used_seconds(pid: int) -> float:
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

        before = {pid: used_seconds(pid) for pid in self.processes()}
        time.sleep(1)
        return all(used_seconds(pid) - seconds < 0.1 for pid, seconds in before.items())

    @contextmanager
    def running(self, is_counted: bool) -> Iterator[None]:
        command, log = [*self.callgrind, *self.command] if is_counted else self.command, self.home / "log"
        with log.open("a") as output:
            process = subprocess.Popen(
                command, stdout=output, stderr=output, user=self.user, cwd=self.home, env=self.environment, preexec_fn=hide_vdso
            )

        def is_ready() -> bool:
            if process.poll() is not None:
                raise SystemExit(log.read_text())
            return subprocess.run(["pg_isready", "-q", "-d", self.address], check=False).returncode == 0

        try:
            self.pid = process.pid
            wait_until("the server's start", is_ready)
            wait_until("the caches to be warmed", self.is_idle)
            yield
        finally:
            process.terminate()
            process.wait()

    @abstractmethod
    def profile(self, part: str, short: list[str], long: list[str]) -> tuple[Profile, Profile]:
        """What a short and a long run of pgbench cost one part."""


class Redoubt(Server):
    """All threads count, so the embedded nodes too."""

    def __init__(self, home: Path, programs: Path, binary: Path) -> None:
        super().__init__(home, programs, [binary, "start", "-c", "redoubt.io_method=portable"])
        self.callgrind.append("--instr-atstart=no")

    @contextmanager
    def counting(self, part: str) -> Iterator[Profile]:
        """The profile is filled on leaving. Other parts run without instrumentation."""
        processes, profile = self.processes(), Profile()
        counted = [pid for pid in processes if processes[pid] == part]
        for pid in processes:
            run("vgdb", f"--pid={pid}", "instrumentation", "on" if pid in counted else "off")
        for pid in counted:
            run("vgdb", f"--pid={pid}", "zero")
        yield profile
        for pid in counted:
            run("vgdb", f"--pid={pid}", "dump")
        for pid in counted:
            [dump] = self.home.glob(f"out.{pid}.*")
            profile.add(profiles.read(dump))
            dump.unlink()

    def profile(self, part: str, short: list[str], long: list[str]) -> tuple[Profile, Profile]:
        with self.counting(part) as base:
            self.pgbench(*short)
        with self.counting(part) as whole:
            self.pgbench(*long)
        return base, whole


class Cluster(Redoubt):
    """A writer that caches hardly anything, and six node processes, which count together."""

    def __init__(self, home: Path, programs: Path, binary: Path) -> None:
        super().__init__(home, programs, binary)
        self.callgrind.append("--trace-children=yes")
        self.command.append("--processes")
        for setting in ("shared_buffers=2MB", "redoubt.file_cache_size=0", "redoubt.log_lazy_size=16MB", "redoubt.shards=1"):
            self.command += ["-c", setting]

    def processes(self) -> dict[int, str]:
        pids = [pid for listed in Path(f"/proc/{self.pid}/task").glob("*/children") for pid in listed.read_text().split()]
        return {int(pid): ".nodes" if "\0node\0" in Path(f"/proc/{pid}/cmdline").read_text() else ".writer" for pid in pids}

    def profile(self, part: str, short: list[str], long: list[str]) -> tuple[Profile, Profile]:
        """Both runs are counted for the same time, so that gossip and keep-alives drop out of their difference."""
        # A change of instrumentation makes valgrind translate all code again, which slows this run.
        with self.counting(part):
            self.pgbench(*short)
            time.sleep(SETTLE_SECONDS)
        with self.counting(part) as whole:
            started = time.monotonic()
            self.pgbench(*long)
            time.sleep(SETTLE_SECONDS)
            seconds = time.monotonic() - started
        with self.counting(part) as base:
            end = time.monotonic() + seconds
            self.pgbench(*short)
            time.sleep(max(end - time.monotonic(), 0))
        return base, whole


class PostgreSQL(Server):
    """Only the client's backend counts. It writes its profile when it ends."""

    def __init__(self, home: Path, programs: Path) -> None:
        user = "nobody" if os.geteuid() == 0 else None
        # That user may not be able to read the directory in which the programs were unpacked.
        root = programs.parents[3]
        for part in ("lib", "share"):
            (home / part).mkdir()
            run("cp", "-R", root / part / "postgresql", home / part)
        programs = home / programs.relative_to(root)
        run("localedef", "-i", "en_US", "-f", "UTF-8", home / "en_US.UTF-8")
        if user:
            run("chown", "-R", user, home)
        run(programs / "initdb", "-D", home / "data", "-U", "postgres", "-A", "trust", "--locale=C.UTF-8", user=user)
        super().__init__(home, programs, [programs / "postgres", "-c", "jit=off", "-c", "log_connections=on"], user)
        self.environment["LOCPATH"] = str(home)

    def profile(self, part: str, short: list[str], long: list[str]) -> tuple[Profile, Profile]:
        return self.profile_backend(short), self.profile_backend(long)

    def profile_backend(self, arguments: list[str]) -> Profile:
        self.pgbench(*arguments)
        login = [line for line in (self.home / "log").read_text().splitlines() if "connection authorized" in line][-1]
        pid = login.partition("[")[2].partition("]")[0]
        wait_until("the backend's end", lambda: not Path("/proc", pid).exists())
        return profiles.read(self.home / f"out.{pid}")

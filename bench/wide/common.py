"""What the groups of jobs share.

A group is a module with `SETUP`, a list of statements, and `JOBS`, a dictionary by name. Work is SQL, in which `$port`
stands for the server's port, or a function of the connection and the port, or a list of these. The last result must be
the same on both servers. A job is work, or a pair of untimed preparation and work. A job whose name ends in `?` only
reads: it runs twice, and the second time counts.
"""

import os
import subprocess
import tempfile

# Both are set before a group is imported.
PROGRAMS = ""
SCALE = 10

# The servers write here too, and PostgreSQL may run as another user.
FILES = tempfile.TemporaryDirectory()
os.chmod(FILES.name, 0o777)


def n(count):
    """Returns the count at this scale, given the one at scale 10."""
    return max(1, count * SCALE // 10)


def tool(name, port, *arguments, script=None):
    subprocess.run([f"{PROGRAMS}/{name}", "-p", port, *arguments], input=script, text=True, check=True, stdout=subprocess.DEVNULL)


def repeat(count, *statements):
    """Runs the statements for each number up to `count`, which is bound to `%s` and written in the place of `#`."""

    def job(c, port):
        for i in range(1, count + 1):
            for statement in statements:
                c.execute(statement.replace("#", str(i)), (i,) * statement.count("%s") or None)

    return job


def bench(script, clients, transactions, *more):
    return lambda c, port: tool("pgbench", port, "-n", "-M", "extended", f"-c{clients}", f"-t{transactions}", "-f-", *more, script=script)


def loop(count, body):
    return f"do $$ declare r record; t text; begin for i in 1..{count} loop {body}; end loop; end $$"


def checksum(expression, rows):
    return f"select count(*), sum(hashtext(({expression})::text)) from {rows}"

"""A new image: from the last release, and with sessions that are nearly always in a transaction."""

import os
import subprocess
from pathlib import Path

from kube import PATIENCE_S, run, set_quota, wait_for
from load import TABLES, Load, rows
from tenant import SMALL, Cluster, Tenant


class Updates(Tenant):
    def test_from_the_last_release_within_the_smallest_quota(self):
        old, new = (run(os.environ[binary], "--version") for binary in ("REDOUBT_LAST_RELEASE", "REDOUBT_BIN"))
        self.assertNotEqual(old, new)
        # The operator, three nodes, the writer, and the room that the manual asks for: one more instance and a task.
        set_quota(self.namespace, cpu="6500m", memory="6656Mi")
        self.apply("PersistentVolumeClaim", "backups", spec={"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}})
        cluster = Cluster(self, "old", image="redoubt:last", copies=3, archive={"claim": "backups"}).settled()
        self.assertEqual(self.versions(cluster), 4 * [old])
        cluster.sql(TABLES)
        load = Load(f"{cluster.uri()}?connect_timeout=2")
        self.addCleanup(load.stop)
        load.goes_on()
        cluster.change(image="redoubt:test").settled()
        self.assertEqual(self.versions(cluster), 4 * [new])
        load.goes_on()
        load.stop()
        self.assertEqual(load.acknowledged() - rows(cluster.uri()), set(), "acknowledged rows are lost")
        cluster.run("redoubt", "ctl", "check")
        cluster.run("redoubt", "ctl", "backup", "drill")
        cluster.delete()

    def test_sessions_end_between_transactions(self):
        self.issue_certificate("busy", self.folder())
        cluster = Cluster(self, "busy", copies=3, readers=1, tlsSecret="tls", settings=SMALL | {"redoubt.switchover_wait_ms": "20s"})
        cluster.settled().sql("CREATE TABLE t ()")
        addresses = [self.get("pod", f"busy-instance-{number}")["status"]["podIP"] for number in (0, 1)]
        sessions = [
            self.repeat(f"{cluster.uri()}&hostaddr={address}&port={port}", f"BEGIN; {statement}; SELECT pg_sleep(3); COMMIT;")
            for address in addresses
            for port, statement in [(5432, "INSERT INTO t DEFAULT VALUES"), (5433, "SELECT count(*) FROM t")]
        ]
        cluster.change(image="redoubt:next").settled()
        for process, output in sessions:
            process.wait(PATIENCE_S)
            self.assertRegex(output.read_text(), r"\nCOMMIT\n.*FATAL: +terminating connection because a server is stopping")
        inserted = sum(output.read_text().count("INSERT 0 1") for _, output in sessions)
        self.assertEqual(cluster.sql("SELECT count(*) FROM t"), str(inserted))
        cluster.delete()

    def versions(self, cluster):
        pods = self.kubectl("get", "pods", "-o", "name", "-l", f"redoubt.dev/cluster={cluster.name},redoubt.dev/member!=task")
        return [self.kubectl("exec", pod, "--", "redoubt", "--version") for pod in pods.split()]

    def repeat(self, uri, transaction):
        """In one session, until its first error. Returns psql and the file with its output."""
        script, output = (Path(self.folder()) / name for name in ("script", "output"))
        script.write_text(f"{transaction}\n" * PATIENCE_S)
        with output.open("w") as file:
            process = subprocess.Popen(["psql", "-XAt", "-vON_ERROR_STOP=1", "-f", script, uri], stdout=file, stderr=file)
        self.addCleanup(lambda: (process.kill(), process.wait()))
        wait_for("the session commits", lambda: "COMMIT" in output.read_text() or process.poll())
        return process, output

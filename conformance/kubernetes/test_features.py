"""Each field of Cluster and Snapshot, on small clusters."""

import json
import re
import secrets
import shutil
import urllib.request
from pathlib import Path

from kube import LIMITED, PROJECT, CommandFailed, run, wait_for
from tenant import SMALL, Cluster, Tenant, psql


class Changes(Tenant):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.cluster = Cluster(cls, "db").settled()

    def test_roles_and_databases(self):
        cluster, database = self.cluster, "Shop's \"db\" \\ a=b"
        self.apply("Secret", "given", stringData={"password": "p@ss/w'rd \u00aa"})
        role = {"name": "the_clerk", "passwordSecret": "given", "createDatabase": True, "createRole": True, "replication": True}
        staff = {"name": "staff", "login": False}
        databases = [{"name": "app", "owner": "app"}, {"name": database, "owner": "the_clerk", "extensions": ["citext"]}]
        cluster.change(roles=[role | {"memberOf": ["staff"], "connectionLimit": 9}, staff], databases=databases).settled()
        about = """SELECT current_database(), 'a'::citext = 'A', rolcreatedb AND rolcreaterole AND rolreplication, rolconnlimit,
            pg_has_role('staff', 'member') FROM pg_roles WHERE rolname = user"""
        self.assertEqual(cluster.sql(about, "the-clerk"), f"{database}|t|t|9|t")

        former = [cluster.uri("the-clerk"), cluster.uri()]
        self.apply("Secret", "given", stringData={"password": "another"})
        self.kubectl("delete", "secret", "db-app")
        cluster.change(roles=[role, staff]).settled()
        for uri in former:
            self.assertRaisesRegex(CommandFailed, "password authentication failed", psql, uri, "SELECT")
        cluster.change(roles=None, databases=None).settled()
        self.assertEqual(cluster.sql(about, "the-clerk"), f"{database}|t|t|9|f")
        self.assertEqual(psql(cluster.uri(entry="readers-uri"), "SELECT user"), "app")

    def test_settings_and_access_rules_restart_pods_only_if_they_must(self):
        cluster, pods = self.cluster, self.cluster.settled().objects("pods")
        rules = ["host all postgres all reject", "host all all all scram-sha-256"]
        cluster.change(settings=SMALL | {"work_mem": "7MB"}, accessRules=rules).settled()
        wait_for("it is reloaded", lambda: cluster.sql("SHOW work_mem") == "7MB")
        self.assertRaisesRegex(CommandFailed, "rejects connection", cluster.sql, "SELECT", "superuser")
        self.assertEqual(cluster.objects("pods"), pods)
        cluster.change(settings=SMALL | {"max_connections": 77}, accessRules=None).settled()
        self.assertEqual(cluster.sql("SHOW max_connections; SHOW work_mem", "superuser"), "77\n4MB")

    def test_tls_is_turned_on_and_a_certificate_is_renewed(self):
        cluster, folder = self.cluster, self.folder()
        self.issue_certificate("db", folder)
        pods = cluster.change(tlsSecret="tls").settled().objects("pods")
        self.assertEqual(cluster.sql("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"), "t")
        self.issue_certificate("db", folder)
        wait_for("the new one is shown", lambda: psql(f"{cluster.uri()}&sslmode=verify-full&sslrootcert={folder}/tls.crt", "SELECT 1"))
        self.assertEqual(cluster.objects("pods"), pods)

    def test_a_refused_spec_changes_nothing(self):
        cluster, pods = self.cluster, self.cluster.settled().objects("pods")
        self.apply("Secret", "db-taken", stringData={"password": "mine"})
        cluster.refuses("copies cannot change", copies=3)
        cluster.refuses("trust", accessRules=["host all all all trust"])
        cluster.refuses("scram-sha-512", accessRules=["host all all all scram-sha-512"])
        cluster.refuses("work_men", settings={"work_men": "1MB"}, readers=1)
        cluster.refuses("no Secret missing", tlsSecret="missing")
        cluster.refuses("no ReadWriteMany claim", archive={"claim": "missing"})
        cluster.refuses("is not this cluster's", roles=[{"name": "taken"}])
        cluster.refuses("less than", storage={"size": "1Mi"})
        cluster.refuses("resize", storage={"size": "2Ti"})
        cluster.refuses("limit", nodes={"resources": {"requests": {"cpu": 2}, "limits": {"cpu": 1}}})
        cluster.refuses("redoubt: not found", image="pause:test")
        cluster.refuses("allowDowntime", postgresVersion=18)
        self.assertEqual(cluster.settled().objects("pods"), pods)
        self.assertIn("copies cannot change", self.kubectl("events", "--types=Warning"))

    def test_a_claim_grows_and_a_lost_one_is_replaced(self):
        def allow_expansion(is_allowed):
            self.kubectl("patch", "storageclass", "standard", "-p", json.dumps({"allowVolumeExpansion": is_allowed}))

        allow_expansion(True)
        self.addCleanup(allow_expansion, False)
        cluster = Cluster(self, "grown", readers=1).settled()
        cluster.change(storage={"size": "2Gi", "instanceSize": "20Gi"}).settled()
        claim = self.get("pvc", "data-grown-instance-1")
        self.kubectl("delete", "pv", claim["spec"]["volumeName"], "--wait=false")
        self.kubectl("patch", "pv", claim["spec"]["volumeName"], "-p", json.dumps({"metadata": {"finalizers": None}}))
        wait_for("its member is replaced", lambda: "RemoveInstance" in self.kubectl("events", "--for", cluster.resource))
        self.assertNotIn(claim["metadata"]["uid"], cluster.settled().objects("pvc"))
        sizes = [self.get("pvc", f"data-grown-{name}")["spec"]["resources"]["requests"]["storage"] for name in ("node-a-0", "instance-1")]
        self.assertEqual(sizes, ["2Gi", "20Gi"])
        cluster.delete()

    def test_the_schema_refuses_what_it_can(self):
        for saying, name, spec in [
            ("no dot", "a.b", {}),
            ("less than or equal to 15", "a", {"readers": 16}),
            ("such as 100Gi", "a", {"storage": {"size": "1 GB"}}),
            ("need an archive", "a", {"snapshots": {"schedule": "@daily"}}),
            ("at most one of", "a", {"source": {"clone": {"cluster": "db", "lsn": "0/1", "snapshot": "s"}}}),
        ]:
            self.assertRaisesRegex(CommandFailed, saying, Cluster, self, name, **spec)

    def test_members_may_read_only_their_metadata(self):
        member = f"--as=system:serviceaccount:{self.namespace}:db-member"
        self.get("secret", "db-metadata", member)
        self.assertRaisesRegex(CommandFailed, "Forbidden", self.get, "secret", "db-superuser", member)


class Backups(Tenant):
    def test_snapshots_a_clone_and_each_policy_of_deletion(self):
        self.apply("PersistentVolumeClaim", "backups", spec={"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}})
        parent = Cluster(self, "parent", archive={"claim": "backups"}, snapshots={"schedule": "* * * * *", "keep": 1}).settled()
        self.condition(parent.resource, "Archiving")
        volume = self.get("pv", self.get("pvc", "backups")["spec"]["volumeName"])
        archive = Path(volume["spec"]["hostPath"]["path"]) / parent.status()["archiveFolder"]
        parent.sql("CREATE TABLE t AS SELECT 1")
        self.check_dashboard(parent)
        self.apply("Snapshot", "one", spec={"cluster": "parent"})
        self.condition("snapshot/one", "Ready")
        parent.sql("INSERT INTO t VALUES (2)")
        scheduled = wait_for("a snapshot is scheduled", lambda: min(archive.glob("*/snapshots/parent-*"), default=None))

        origin = {"cluster": "parent", "snapshot": "one"}
        clone = Cluster(self, "clone", source={"clone": origin}, readers=1, deletionPolicy="DeleteVolumes").settled()
        self.assertEqual(psql(clone.uri(entry="readers-uri"), "SELECT *, pg_is_in_recovery() FROM t"), "1|t")
        self.kubectl("delete", "snapshot/one", "--wait=false")
        self.condition("snapshot/one", "Ready", "Refused", "clone still needs it")
        clone.change(source={"clone": origin | {"detach": True}}).settled()
        wait_for("the snapshot is dropped", lambda: not any(archive.glob("*/snapshots/one")))
        wait_for("a newer scheduled one takes the first one's place", lambda: not scheduled.exists())

        uri = parent.uri()
        parent.delete()
        parent.change(deletionPolicy="DeleteAll").settled()
        self.assertEqual((parent.uri(), parent.sql("SELECT count(*) FROM t")), (uri, "2"))
        parent.delete("--cascade=foreground")
        self.assertEqual([file for file in archive.rglob("*") if file.is_file()], [])
        self.assertEqual(clone.sql("TABLE t"), "1")
        clone.delete()
        for cluster in (parent, clone):
            wait_for("nothing is left", lambda: not cluster.objects("all,pvc,secrets,configmaps,snapshots"))

    def test_an_encrypted_cluster_is_restored_from_s3_with_its_rotated_key(self):
        archive, old_key, new_key = self.start_s3(), secrets.token_hex(32), secrets.token_hex(32)
        self.apply("Secret", "master", stringData={"keys": old_key})
        lost = Cluster(self, "lost", archive=archive, encryptionSecret="master", postgresVersion=18, deletionPolicy="DeleteVolumes").settled()
        lost.sql("CREATE TABLE t AS SELECT 1")
        self.apply("Secret", "master", stringData={"keys": f"{new_key}\n{old_key}"})
        wait_for("the key is rotated", lambda: "Renewed" in self.kubectl("events"))
        wait_for("the new key is enough", lambda: lost.run("redoubt", "ctl", "backup", "drill", "-D", "/var/lib/redoubt/data"))
        lsn = lost.sql("SELECT pg_create_restore_point('v1')", "superuser")
        lost.sql("DELETE FROM t")
        found = Cluster(self, "found", source={"restore": {"cluster": "lost"}})
        self.condition(found.resource, "Accepted", "Refused", "is encrypted")
        origin = {"archive": archive, "folder": lost.status()["archiveFolder"]}
        lost.delete()

        self.apply("Secret", "new", stringData={"keys": new_key})
        found.change(encryptionSecret="new", source={"restore": origin | {"restorePoint": "mistyped"}})
        self.condition(found.resource, "Settled", "Waiting", "mistyped")
        found.change(source={"restore": origin | {"restorePoint": "v1"}})
        by_lsn = Cluster(self, "by-lsn", encryptionSecret="new", source={"clone": origin | {"lsn": lsn}})
        for cluster in (found, by_lsn):
            self.assertEqual((cluster.settled().sql("TABLE t"), cluster.status()["postgresVersion"]), ("1", 18))
            cluster.delete()

    def test_three_copies_get_an_archive_later_and_a_deleted_clone_lets_it_go(self):
        archive = self.start_s3()
        late = Cluster(self, "late", copies=3, readers=1).settled()
        late.sql("CREATE TABLE t AS SELECT 1")
        self.apply("Snapshot", "early", spec={"cluster": "late"})
        self.condition("snapshot/early", "Ready", "Refused", "has no archive")
        late.change(archive=archive, deletionPolicy="DeleteAll").settled()
        self.condition("snapshot/early", "Ready")
        brief = Cluster(self, "brief", source={"clone": {"cluster": "late", "onDemand": True}}, zones=[], deletionPolicy="DeleteVolumes").settled()
        self.assertEqual(brief.sql("TABLE t"), "1")
        self.assertIn("clone-", late.run("redoubt", "ctl", "backup", "list", "-D", "/var/lib/redoubt/data"))
        late.delete("--wait=false")
        self.condition(late.resource, "Settled", "Refused", "brief still needs the archive")
        brief.delete()
        wait_for("the archive is destroyed", lambda: "late" not in self.kubectl("get", "clusters,snapshots"))

    def check_dashboard(self, cluster):
        address = self.get("pod", cluster.status()["writer"])["status"]["podIP"]
        with urllib.request.urlopen(f"http://{address}:9187/metrics") as answer:
            exported = re.findall(r"^\w+", answer.read().decode(), re.MULTILINE)
        values = "image=a,serverImage=b,monitoring.prometheus=true,monitoring.grafana=true"
        rendered = run("helm", "template", PROJECT / "operator/chart", "--set", values)
        named = set(re.findall(r"\bredoubt_\w+", rendered))
        self.assertLessEqual({"redoubt_sessions", "redoubt_vdl"}, named)
        self.assertEqual(named - set(exported), set())


class Moves(Tenant):
    def test_an_import_and_then_a_major_upgrade(self):
        old = self.start_postgresql()
        psql(old, "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES; CREATE TABLE unwanted ()")
        self.apply("Secret", "old", stringData={"uri": old})
        source = {"uriSecret": "old", "database": "app", "exclude": ["TABLE public unwanted"]}
        cluster = Cluster(self, "moved", source={"import": source}, readers=1)
        self.condition(cluster.resource, "Imported", "Waiting", "following")
        psql(old, "INSERT INTO t DEFAULT VALUES")
        cluster.change(source={"import": source | {"cutover": True}})
        self.condition(cluster.resource, "Imported")
        self.assertEqual(cluster.sql("INSERT INTO t DEFAULT VALUES RETURNING id, to_regclass('unwanted')", "superuser"), "3|")

        cluster.sql("CREATE VIEW blocker AS SELECT checkpoints_timed FROM pg_stat_bgwriter", "superuser")
        cluster.refuses("checkpoints_timed", postgresVersion=18, allowDowntime=True)
        cluster.settled().sql("DROP VIEW blocker", "superuser")
        cluster.change(source=None, postgresVersion=18, allowDowntime=True).settled()
        self.assertRegex(cluster.sql("SELECT count(*), version() FROM t", "superuser"), r"^3\|PostgreSQL 18")
        cluster.delete()

    def test_placement_is_corrected_and_an_image_has_other_formats(self):
        shutil.copy(PROJECT / "packaging/seccomp.json", "/mnt/seccomp/redoubt.json")
        instances = {"nodeSelector": {"kubernetes.io/hostname": "node-3"}, "tolerations": [{"key": "database", "operator": "Exists"}]}
        greedy = {"resources": {"limits": {"cpu": 1000, "memory": "1Gi"}}}
        cluster = Cluster(self, "placed", zones=["zone-2"], instances=LIMITED["instances"] | instances, nodes=greedy,
                          storage={"size": "1Gi", "instanceSize": "2Gi", "storageClassName": "standard"}, seccompProfile="redoubt.json")
        self.condition(cluster.resource, "Settled", "Waiting", "Insufficient cpu")
        cluster.change(nodes=LIMITED["nodes"]).settled().sql("CREATE TABLE t AS SELECT 1")
        node, instance = (self.get("pod", f"placed-{name}-0")["spec"] for name in ("node-a", "instance"))
        self.assertEqual((node["nodeName"], instance["nodeName"]), ("node-2", "node-3"))
        self.assertIn(instances["tolerations"][0], instance["tolerations"])
        self.assertEqual(node["securityContext"]["seccompProfile"]["localhostProfile"], "redoubt.json")
        self.assertEqual(self.get("pvc", "data-placed-instance-0")["spec"]["resources"]["requests"]["storage"], "2Gi")

        # No release with other formats runs on Kubernetes, so the record is made to say that this image is one.
        record = json.loads(self.get("configmap", "placed-state")["data"]["record.json"]) | {"formats": "directory 1"}
        self.kubectl("patch", "configmap", "placed-state", "-p", json.dumps({"data": {"record.json": json.dumps(record)}}))
        cluster.refuses("cannot run alongside", image="redoubt:next")
        cluster.change(image="redoubt:next", allowDowntime=True).settled()
        self.assertEqual((cluster.sql("TABLE t"), cluster.status()["image"]), ("1", "redoubt:next"))
        cluster.delete()

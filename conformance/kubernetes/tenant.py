"""A namespace for a class of tests, its clusters, and the servers outside Kubernetes that they use."""

import base64
import json
import os
import shutil
import subprocess
import tempfile
import unittest
import urllib.request
import uuid
from pathlib import Path

from kube import LIMITED, PROJECT, CommandFailed, close_namespace, kubectl, open_namespace, run, wait_for

BED_ADDRESS = "10.200.0.1"
SMALL = {"shared_buffers": "32MB", "redoubt.shards": 1, "redoubt.file_cache_size": 0, "redoubt.writer_lease_ms": 5000}


def psql(uri, query):
    return run("psql", "-XqAt", uri, "-c", query)


class Tenant(unittest.TestCase):
    """Its namespace admits only pods that have limits and meet the standard `restricted`."""

    @classmethod
    def setUpClass(cls):
        cls.namespace = f"{cls.__name__.lower()}-{uuid.uuid4().hex[:4]}"
        open_namespace(cls.namespace)
        cls.addClassCleanup(close_namespace, cls.namespace)

    @classmethod
    def kubectl(cls, *arguments, stdin=""):
        return kubectl("--namespace", cls.namespace, *arguments, stdin=stdin)

    @classmethod
    def get(cls, *arguments):
        return json.loads(cls.kubectl("get", "-o", "json", *arguments))

    @classmethod
    def apply(cls, kind, name, **fields):
        version = "redoubt.dev/v1alpha1" if kind in ("Cluster", "Snapshot") else "v1"
        cls.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name}} | fields))

    @classmethod
    def condition(cls, resource, name, reason=None, saying=""):
        """Waits until a condition of the present spec has this reason; by default, until it is true."""
        command = ["timeout", "60", "kubectl", "--namespace", cls.namespace, "get", resource, "--watch", "-o", r'jsonpath={@}{"\n"}']

        def watch():
            conditions = []
            with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
                # A watch that breaks off ends with a Status.
                for found in (found for found in map(json.loads, process.stdout) if found["kind"] != "Status"):
                    wanted, conditions = (name, reason or name, found["metadata"]["generation"]), found.get("status", {}).get("conditions", [])
                    if any((one["type"], one["reason"], one["observedGeneration"]) == wanted and saying in one["message"] for one in conditions):
                        process.terminate()
                        return True
            raise CommandFailed(conditions)
        wait_for(f"{name} of {resource} is {reason or True} {saying}", watch)

    def start(self, *command, **options):
        server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **options)
        self.addCleanup(lambda: (server.kill(), server.wait()))

    def folder(self):
        return self.enterContext(tempfile.TemporaryDirectory(dir="/mnt", ignore_cleanup_errors=True))

    def issue_certificate(self, cluster, folder):
        """Into that folder, and into the Secret `tls`."""
        options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt"
        run("openssl", *options.split(), "-subj", f"/CN={cluster}-writer.{self.namespace}.svc", cwd=folder)
        self.apply("Secret", "tls", stringData={file.name: file.read_text() for file in Path(folder).iterdir()})

    def start_s3(self):
        """Returns the field `archive` for it."""
        keys = {"AWS_ACCESS_KEY_ID": "tenant", "AWS_SECRET_ACCESS_KEY": uuid.uuid4().hex}
        options = f"""-dir=. -ip={BED_ADDRESS} -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=64
            -volume.minFreeSpace=0 -s3 -s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock"""
        self.start(run(PROJECT / "tools/fetch-seaweedfs"), "server", *options.split(), cwd=self.folder(), env=os.environ | keys)

        def make_bucket():
            try:
                urllib.request.urlopen(urllib.request.Request(f"http://{BED_ADDRESS}:8888/buckets/backups/first", b"x", method="PUT")).close()
                return True
            except OSError:
                return False
        wait_for("the store is up", make_bucket)
        self.apply("Secret", "s3", stringData=keys)
        return {"url": f"s3://backups/redoubt?endpoint=http://{BED_ADDRESS}:8333", "credentialsSecret": "s3"}

    def start_postgresql(self):
        """Returns its URI. It does not run as root, so it gets a copy of its files that another user can read."""
        folder, suite = self.folder(), run(PROJECT / "tools/fetch-postgresql", "suite")
        for part in ("usr/lib/postgresql", "usr/share/postgresql"):
            shutil.copytree(f"{suite}/{part}", f"{folder}/{part}", symlinks=True)
        shutil.chown(folder, "nobody")
        programs, options = f"{folder}/usr/lib/postgresql/15/bin", {"user": "nobody", "cwd": folder}
        run(f"{programs}/initdb", "data", "--username=postgres", "--locale=C.UTF-8", "--no-sync", **options)
        with open(f"{folder}/data/pg_hba.conf", "a") as rules:
            rules.write("host all all all trust\n")
        self.start(f"{programs}/postgres", "-D", "data", "-h", BED_ADDRESS, "-k", folder, "-cwal_level=logical", **options)
        uri = f"postgres://postgres@{BED_ADDRESS}/postgres"
        wait_for("PostgreSQL is up", lambda: psql(uri, "SELECT 1"))
        return uri


class Cluster:
    """The smallest one, unless the spec says otherwise."""

    def __init__(self, tenant, name, **spec):
        self.tenant, self.name, self.resource = tenant, name, f"cluster/{name}"
        self.spec = LIMITED | {"copies": 1, "readers": 0, "storage": {"size": "1Gi"}, "settings": SMALL}
        self.change(**spec)

    def change(self, **fields):
        self.spec = {field: value for field, value in (self.spec | fields).items() if value is not None}
        self.tenant.apply("Cluster", self.name, spec=self.spec)
        return self

    def settled(self):
        self.tenant.condition(self.resource, "Settled")
        return self

    def refuses(self, saying, **fields):
        self.tenant.apply("Cluster", self.name, spec=self.spec | fields)
        self.tenant.condition(self.resource, "Accepted", "Refused", saying)
        self.change()

    def uri(self, role="app", entry="uri"):
        return base64.b64decode(self.tenant.get("secret", f"{self.name}-{role}")["data"][entry]).decode()

    def sql(self, query, role="app"):
        uri = self.uri(role)
        wait_for("the Service leads to a pod", lambda: run("pg_isready", "-d", uri))
        return psql(uri, query)

    def status(self):
        return self.tenant.get(self.resource)["status"]

    def objects(self, kinds):
        found = self.tenant.get(kinds, "-l", f"redoubt.dev/cluster={self.name},redoubt.dev/member!=task")["items"]
        return {one["metadata"]["uid"] for one in found}

    def run(self, *command):
        return self.tenant.kubectl("exec", self.status()["writer"], "--", *command)

    def delete(self, *options):
        self.tenant.kubectl("delete", self.resource, *options)
        wait_for("its pods are gone", lambda: not self.objects("pods"))

"""Accidents and changes under pgbench. The operator is killed in each, and every acknowledged row is looked for afterwards."""

import base64
import contextlib
import json
import os
import shutil
import signal
import sys
import unittest
from pathlib import Path

import kube
from kube import run, wait_for
from load import TABLES, Load, rows, sql

NAMESPACE = "scenarios"
OPERATOR = "app.kubernetes.io/name=redoubt-operator"
MEMBERS, NODES, INSTANCES = (f"redoubt.dev/cluster=shop,redoubt.dev/member in ({kinds})" for kinds in ["node,instance", "node", "instance"])
SMALL = kube.LIMITED | {"storage": {"size": "1Gi"}, "settings": {"shared_buffers": "32MB", "redoubt.shards": 1, "redoubt.file_cache_size": 0}}
BACKUPS = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}


def kubectl(*arguments, **options):
    return kube.kubectl("--namespace", NAMESPACE, *arguments, **options)


def get(*arguments):
    return kube.get("--namespace", NAMESPACE, *arguments)


def create(kind, name, spec, version="redoubt.dev/v1alpha1"):
    kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}))


def pods(selector):
    return {pod["metadata"]["name"]: pod for pod in get("pods", "-l", selector)["items"]}


def holds(condition, item):
    """A condition that is about an earlier spec does not count."""
    generation = item["metadata"].get("generation")
    return any(
        (found["type"], found["status"], found.get("observedGeneration", generation)) == (condition, "True", generation)
        for found in item.get("status", {}).get("conditions", [])
    )


def uri(cluster="shop", key="uri"):
    return base64.b64decode(get("secret", f"{cluster}-app")["data"][key]).decode()


def status(pod="shop-instance-0"):
    """What the members say themselves."""
    said = json.loads(kubectl("exec", pod, "--", "sh", "-c", "redoubt ctl status --json -D $PGDATA"))
    return said | {"writer": said["writer"] or said.get("remote_writer")}


def members():
    return {member["name"]: member["id"] for member in wait_for("members are listed", lambda: status().get("members"))}


def writer():
    return get("cluster", "shop")["status"]["writer"]


def is_whole():
    """The condition alone may be from before the accident."""
    if not holds("Settled", cluster := get("cluster", "shop")):
        return False
    running = pods(MEMBERS)
    if not all(holds("Ready", pod) for pod in running.values()):
        return False
    said, instances = status(), cluster["spec"]["readers"] + 1
    counts = [len(running), len(said.get("members", [])), 6 + len(said["instances"])]
    return counts == 3 * [6 + instances] and said["writer"] and said["writer"]["copies_missing"] == 0


def kill(*victims):
    """SIGKILL, and then the pods are deleted."""
    for pod in victims:
        socket, container = f"/mnt/{pod['spec']['nodeName']}/containerd.sock", pod["status"]["containerStatuses"][0]["containerID"]
        run("ctr", "--address", socket, "--namespace", "k8s.io", "tasks", "kill", "--signal", "KILL", container.split("/")[-1])
    kubectl("delete", "pod", "--now", "--ignore-not-found", *(pod["metadata"]["name"] for pod in victims))


def kill_operator():
    kill(*wait_for("the operator runs", lambda: [pod for pod in pods(OPERATOR).values() if holds("Ready", pod)]))


@contextlib.contextmanager
def operator_down():
    kubectl("scale", "deployment/redoubt-operator", "--replicas=0")
    try:
        wait_for("the operator is gone", lambda: not pods(OPERATOR))
        yield
    finally:
        kubectl("scale", "deployment/redoubt-operator", "--replicas=1")


def setUpModule():
    # A dead pod's address answers nothing.
    os.environ["PGCONNECT_TIMEOUT"] = "2"
    shutil.copy(kube.PROJECT / "packaging/seccomp.json", "/mnt/seccomp/redoubt.json")
    kube.open_namespace(NAMESPACE)
    unittest.addModuleCleanup(kube.close_namespace, NAMESPACE)
    create("PersistentVolumeClaim", "backups", BACKUPS, "v1")
    create("Cluster", "shop", SMALL | {"readers": 1, "archive": {"claim": "backups"}, "seccompProfile": "redoubt.json"})
    wait_for("the cluster is made", is_whole)
    sql(uri(), TABLES)


class Seccomp(unittest.TestCase):
    def test_the_shipped_profile_allows_io_uring(self):
        self.assertEqual(status("shop-node-a-0")["nodes"][0]["io_method"], "io_uring")


class Scenarios(unittest.TestCase):
    # Of all scenarios so far.
    acknowledged = set()

    def setUp(self):
        self.load = Load(uri())
        self.addCleanup(self.load.stop)
        self.load.goes_on()

    def tearDown(self):
        wait_for("the cluster is whole again", is_whole)
        self.load.goes_on()
        self.load.stop()
        self.acknowledged.update(self.load.acknowledged())
        self.assertEqual(self.acknowledged - rows(uri()), set(), "acknowledged rows are lost")
        wait_for("the readers have all rows", lambda: self.acknowledged <= rows(uri(key="readers-uri")))
        print(self.load.summary(), end=" ... ", file=sys.stderr, flush=True)

    def test_the_writers_pod_is_deleted(self):
        before = writer()
        kubectl("delete", "pod", before, "--wait=false")
        kill_operator()
        wait_for("another pod has the writer", lambda: get("cluster", "shop")["status"].get("writer") not in (before, None))

    def test_the_writer_is_killed_while_the_operator_is_down(self):
        victim = get("pod", writer())
        # Its volume is on that machine, so its pod cannot come back and only a failover helps.
        with operator_down(), self.cordoned(victim["spec"]["nodeName"]):
            kill(victim)
            self.load.goes_on()

    def test_the_writers_zone_is_drained(self):
        machine = get("pod", writer())["spec"]["nodeName"]
        with self.cordoned(machine):
            # The zone's pods cannot be made again, so that the budget has only the others to count.
            kube.set_quota(NAMESPACE, memory="0")
            kubectl("drain", machine, "--delete-emptydir-data", "--pod-selector", MEMBERS)
            self.load.goes_on()
            left = list(pods(NODES))
            self.assertEqual(len(left), 4)
            eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": left[0]}})
            with self.assertRaisesRegex(kube.CommandFailed, "disruption budget"):
                kubectl("create", "--raw", f"/api/v1/namespaces/{NAMESPACE}/pods/{left[0]}/eviction", "-f", "-", stdin=eviction)
            kube.set_quota(NAMESPACE)
            kill_operator()

    def test_a_nodes_volume_is_lost(self):
        lost = self.lose_volume("shop-node-b-0")
        holders = {segment["node"] for group in status()["writer"]["groups"] for segment in group["segments"] if segment["ready"]}
        self.assertEqual(len(holders - {lost}), 6)

    def test_the_writers_volume_is_lost(self):
        self.lose_volume(writer())

    def test_all_pods_restart_at_new_addresses(self):
        before, numbers = pods(MEMBERS), members()
        kill(*before.values())
        kill_operator()
        wait_for("all are back", is_whole)
        old, new = ({pod["status"]["podIP"] for pod in found.values()} for found in (before, pods(MEMBERS)))
        self.assertEqual((old & new, members()), (set(), numbers))

    def test_the_image_changes(self):
        last = writer()
        image = "redoubt:test" if get("cluster", "shop")["status"]["image"] == "redoubt:next" else "redoubt:next"

        def updated():
            found = pods(MEMBERS)
            serving = [name for name, pod in found.items() if holds("Ready", pod) and "deletionTimestamp" not in pod["metadata"]]
            self.assertGreaterEqual(sum("node" in name for name in serving), 5, "nodes go one at a time")
            done = [name for name, pod in found.items() if pod["spec"]["containers"][0]["image"] == image]
            self.assertTrue(last not in done or len(done) == 8, "the writer goes last")
            return len(done)

        kubectl("patch", "cluster/shop", "--type=merge", "-p", json.dumps({"spec": {"image": image}}))
        for count in (2, 7):
            wait_for(f"{count} pods are new", lambda: updated() >= count)
            kill_operator()
        wait_for("all pods are new", lambda: updated() == 8)

    def test_readers_scale(self):
        for readers in (3, 1):
            kubectl("scale", "cluster/shop", f"--replicas={readers}")
            wait_for("the operator has begun", lambda: get("statefulset", "shop-instance")["spec"]["replicas"] == readers + 1)
            kill_operator()
            wait_for(f"there are {readers} readers", is_whole)
            self.assertEqual(sql(uri(key="readers-uri"), "SELECT pg_is_in_recovery()"), "t")

    def test_commits_go_on_while_the_api_is_down(self):
        kill_operator()
        api = int(Path("/mnt/pid/api").read_text())
        os.kill(api, signal.SIGSTOP)
        try:
            # Twenty seconds at least, which outlasts every lease and timeout.
            self.load.goes_on(commits=200)
        finally:
            os.kill(api, signal.SIGCONT)

    def test_lost_metadata_are_rebuilt(self):
        numbers = members()
        kubectl("patch", "secret/shop-metadata", "--type=merge", "-p", '{"data": null}')
        kill_operator()
        self.load.goes_on()
        self.assertNotIn("members", status())
        kubectl("exec", "shop-node-a-0", "--", "sh", "-c", "redoubt cluster rebuild -D $PGDATA")
        wait_for("a switchover", lambda: kubectl("exec", "shop-instance-0", "--", "sh", "-c", "redoubt ctl failover -D $PGDATA"))
        self.assertEqual(members(), numbers)

    def test_a_second_cluster_is_restored_to_a_point_in_time(self):
        before, moment = self.load.acknowledged(), sql(uri(), "SELECT clock_timestamp()")
        # A commit has its time a little before it can be seen. Each client's next ones are later than the moment.
        self.load.goes_on(commits=2)
        by_then = rows(uri())
        self.load.goes_on()
        create("Cluster", "past", SMALL | {"readers": 0, "source": {"restore": {"cluster": "shop", "time": moment}}})
        self.addCleanup(kubectl, "delete", "cluster/past", "--cascade=foreground")
        wait_for("the restore has begun", lambda: get("pod", "past-instance-0"))
        kill_operator()
        wait_for("it is restored", lambda: holds("Settled", get("cluster", "past")))
        restored = rows(uri("past"))
        self.assertEqual((self.acknowledged | before) - restored, set(), "earlier rows are missing")
        self.assertEqual(restored - by_then, set(), "it has later rows")

    def lose_volume(self, name):
        """Returns the number of the member that had it."""
        lost, victim = members()[name], get("pod", name)
        with operator_down():
            kubectl("delete", "pvc", f"data-{name}", "--wait=false")
            kill(victim)
        wait_for("a new member has joined", lambda: members().get(name, lost) != lost)
        kill_operator()
        wait_for("the lost member is replaced", is_whole)
        return lost

    @contextlib.contextmanager
    def cordoned(self, machine):
        kubectl("cordon", machine)
        try:
            yield
        finally:
            kubectl("uncordon", machine)

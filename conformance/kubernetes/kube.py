"""What the tests ask of the bed. They run inside it: `bed run python3 -m unittest`."""

import json
import os
import subprocess
import time
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
PATIENCE_S = 600
# Of every member and operator. No machine enforces the limits, but a quota refuses a pod that has none.
RESOURCES = {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"cpu": 1, "memory": "1Gi"}}
LIMITED = {"nodes": {"resources": RESOURCES}, "instances": {"resources": RESOURCES}}

# The tests delete pods and drain nodes.
if os.environ.get("KUBECONFIG") != "/mnt/kubeconfig":
    raise SystemExit("this runs only inside the bed: make test-kubernetes")


class CommandFailed(AssertionError):
    """Its text has the command's output."""


def run(*command, stdin="", **options):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE_S, **options)
    if done.returncode != 0:
        raise CommandFailed(f"{' '.join(map(str, command))}\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def kubectl(*arguments, stdin=""):
    return run("kubectl", *arguments, stdin=stdin)


def get(*arguments):
    return json.loads(kubectl("get", "-o", "json", *arguments))


def wait_for(what, check):
    """Returns the first true answer of `check`. A command that fails is no answer."""
    deadline, failure = time.monotonic() + PATIENCE_S, None
    while time.monotonic() < deadline:
        try:
            if answer := check():
                return answer
        except CommandFailed as error:
            failure = error
        time.sleep(2)
    raise AssertionError(f"waited in vain until {what}") from failure


def set_quota(namespace, cpu="10k", memory="1Ti"):
    """On the sum of the pods' limits. The quantities must be spelled as Kubernetes prints them."""
    hard = {"limits.cpu": cpu, "limits.memory": memory}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "limits"}, "spec": {"hard": hard}}
    kubectl("apply", "--namespace", namespace, "-f", "-", stdin=json.dumps(quota))
    wait_for("the quota counts", lambda: get("--namespace", namespace, "quota/limits").get("status", {}).get("hard") == hard)


def open_namespace(name):
    """A namespace under the strictest Pod Security Standard and a quota, with an operator for it alone."""
    run("python3", Path(__file__).with_name("volumes.py"))
    kubectl("create", "namespace", name)
    kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
    set_quota(name)
    values = f"image=redoubt-operator:test,serverImage=redoubt:test,watchNamespace={name}"
    run("helm", "install", "redoubt", PROJECT / "operator/chart", "--namespace", name, "--set", values,
        "--set-json", f"resources={json.dumps(RESOURCES)}", "--wait")


def close_namespace(name):
    """The operator goes last, because it has finalizers to remove."""
    kubectl("delete", "--namespace", name, "clusters,snapshots", "--all")
    run("helm", "uninstall", "redoubt", "--namespace", name)
    kubectl("delete", "namespace", name)

"""Stands in for a provisioner: frees the bed's released volumes, and makes new ones until enough are available."""

import json
import shutil
import uuid
from pathlib import Path

from kube import get, kubectl

FOLDER = Path("/mnt/volumes")
AVAILABLE = {"node-1": 16, "node-2": 16, "node-3": 16, "shared": 6}
STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "kubernetes.io/no-provisioner",
    "volumeBindingMode": "WaitForFirstConsumer",
}


def new_volume(place):
    path = FOLDER / f"{place}-{uuid.uuid4().hex[:8]}"
    path.mkdir()
    spec = {"capacity": {"storage": "1Ti"}, "storageClassName": "standard"}
    if place == "shared":
        path.chmod(0o777)
        spec |= {"accessModes": ["ReadWriteMany"], "hostPath": {"path": str(path)}}
    else:
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [place]}]}
        affinity = {"required": {"nodeSelectorTerms": [term]}}
        spec |= {"accessModes": ["ReadWriteOnce"], "local": {"path": str(path)}, "nodeAffinity": affinity}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec}


def replenish():
    phases = {volume["metadata"]["name"]: volume["status"]["phase"] for volume in get("pv")["items"]}
    if released := [name for name, phase in phases.items() if phase == "Released"]:
        kubectl("delete", "pv", "--wait=false", *released)
    for name in released:
        shutil.rmtree(FOLDER / name)
    items = [STORAGE_CLASS]
    for place, wanted in AVAILABLE.items():
        free = sum(name.startswith(place) and phase == "Available" for name, phase in phases.items())
        items += [new_volume(place) for _ in range(wanted - free)]
    kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


if __name__ == "__main__":
    replenish()

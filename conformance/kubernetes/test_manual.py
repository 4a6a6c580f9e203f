"""Runs the `sh` blocks of docs/kubernetes.md in their order, on the chart that `make package` ships."""

import os
import re
import tempfile
import unittest

import volumes
from kube import PROJECT, get, kubectl, run, wait_for


class Manual(unittest.TestCase):
    def test_its_commands_work(self):
        volumes.replenish()
        dist = self.enterContext(tempfile.TemporaryDirectory(dir="/mnt"))
        run(PROJECT / "packaging/build-operator", os.environ["OPERATOR_BIN"], dist)
        self.addCleanup(kubectl, "delete", "pvc,secrets,configmaps", "--all")
        self.addCleanup(run, "helm", "uninstall", "redoubt", "--namespace", "redoubt-system", "--wait")
        self.addCleanup(kubectl, "delete", "clusters,snapshots", "--all")
        images = {"SERVER_IMAGE": "redoubt:test", "OPERATOR_IMAGE": "redoubt-operator:test"}
        blocks = re.findall(r"^```sh\n(.*?)^```", (PROJECT / "docs/kubernetes.md").read_text(), re.M | re.S)
        output = run("bash", "-euxo", "pipefail", "-c", "".join(blocks), cwd=dist, env=os.environ | images)
        self.assertIn("CREATE TABLE", output)
        wait_for("the second reader serves", lambda: get("cluster", "shop")["status"]["readers"] == 2)

"""Gives the bed's nodes their images: `images.py pause`, `images.py redoubt BINARY [TAG]`, `images.py redoubt-operator BINARY`.

The bed reaches no registry, so images are made of this machine's programs and their libraries.
"""

import hashlib
import io
import json
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

TOOLS = "sh bash cat env flock grep head ls mkdir mv rm sha256sum sleep tail tee test timeout touch true".split()
CLIENTS = "psql pg_dump pg_dumpall pg_restore pg_isready".split()
USERS = {
    "etc/passwd": b"root:x:0:0::/:/bin/sh\nredoubt:x:999:999::/var/lib/redoubt:/bin/sh\n",
    "etc/group": b"root:x:0:\nredoubt:x:999:\n",
}


def archive(files):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return out.getvalue()


def with_libraries(folder, programs):
    listed = subprocess.check_output(["ldd", *programs], text=True)
    libraries = {path[1:]: Path(path).read_bytes() for path in sorted(set(re.findall(r"(/\S+) \(0x", listed)))}
    return libraries | {f"{folder}/{Path(path).name}": Path(path).read_bytes() for path in programs}


def load(name, tags, layers, entrypoint):
    layers = {f"{number}.tar": archive(files) for number, files in enumerate(layers)}
    digests = ["sha256:" + hashlib.sha256(layer).hexdigest() for layer in layers.values()]
    files, manifest = dict(layers), []
    for tag in tags:
        environment = ["PATH=/usr/bin:/bin", "PGDATA=/var/lib/redoubt/data"]
        files[f"{tag}.json"] = json.dumps({
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "os": "linux",
            "config": {"User": "999", "Entrypoint": entrypoint, "Env": environment, "Labels": {"tag": tag}},
            "rootfs": {"type": "layers", "diff_ids": digests},
        }).encode()
        manifest.append({"Config": f"{tag}.json", "RepoTags": [f"{name}:{tag}"], "Layers": list(layers)})
    image = archive(files | {"manifest.json": json.dumps(manifest).encode()})
    for socket in Path("/mnt").glob("node-*/containerd.sock"):
        command = ["ctr", "--address", socket, "--namespace", "k8s.io", "images", "import", "-"]
        subprocess.run(command, input=image, stdout=subprocess.DEVNULL, check=True)


def main(name, binary=None, tag=None):
    base = USERS | with_libraries("bin", [shutil.which(tool) for tool in TOOLS])
    if name == "pause":
        return load(name, ["test"], [base], ["sleep", "infinity"])
    with tempfile.TemporaryDirectory(dir="/mnt") as folder:
        subprocess.run(["strip", "-o", f"{folder}/{name}", binary], check=True)
        own = with_libraries("usr/bin", [f"{folder}/{name}"])
    if name != "redoubt":
        return load(name, ["test"], [base, own], [name])
    # Debian's /usr/bin/psql is a script that chooses among versions.
    clients = max(Path("/usr/lib/postgresql").glob("*/bin/psql")).parent
    load(name, [tag] if tag else ["test", "next"], [base, with_libraries("usr/bin", [clients / client for client in CLIENTS]), own], [name])


if __name__ == "__main__":
    main(*sys.argv[1:])

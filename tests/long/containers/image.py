"""Follows the Containerfile in folders.  This machine's programs stand in for the base image."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from attrs import frozen

from contrib import ROOT
from tests.support.containerfile import instructions

BASE_VARIABLES = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LD_LIBRARY_PATH": "/usr/local/lib",
}
_FROM_MACHINE = ("ssl", "hosts", "resolv.conf", "pip.conf", "login.defs")
_FOR_PIP = ("PIP_", "SSL_", "REQUESTS_", "HTTP", "NO_PROXY")


def entering(root, mounts=(), read_only=False):
    """Return the words that run a command in ``root``, as the first process of its namespace.

    Each mount has a source, a target, and whether it is read-only.
    """
    base = [("/usr", "/usr", True), (sys.base_prefix, "/usr/local", True), ("/dev", "/dev", False)]
    steps = [["mount", "--bind", root, root]]
    for source, target, is_read_only in (*base, *mounts):
        place = Path(f"{root}{target}")
        if Path(source).is_dir():
            place.mkdir(parents=True, exist_ok=True)
        steps.append(["mount", "--bind", "-o", "ro" if is_read_only else "rw", source, place])
    steps.append(["mount", "-t", "proc", "proc", root / "proc"])
    if read_only:
        steps.append(["mount", "-o", "remount,bind,ro", root])
    script = " && ".join(shlex.join(map(str, each)) for each in steps)
    script += f' && exec chroot {shlex.quote(str(root))} "$@"'
    return ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", script, "sh"]


def _base(root):
    for name in ("etc", "proc", "tmp", "root"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    for source in (Path("/etc", name) for name in _FROM_MACHINE):
        if source.exists():
            subprocess.run(["cp", "-RH", source, root / "etc"], check=True)
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")


def _copy(words, root, stages):
    origin = stages / words.pop(0).removeprefix("--from=") if "--from" in words[0] else ROOT
    *sources, target = words
    place = Path(f"{root}{target}")
    for source in (origin / each.lstrip("/") for each in sources):
        if source.is_dir():
            ignored = ("__pycache__", "dropin.cache") if origin == ROOT else ()
            shutil.copytree(source, place, True, shutil.ignore_patterns(*ignored))
        else:
            place.mkdir(exist_ok=True)
            shutil.copy(source, place)


def build(stages):
    """Create a folder for each stage.  pip needs the network."""
    variables = {
        key: value for key, value in os.environ.items() if key.upper().startswith(_FOR_PIP)
    }
    for keyword, rest in instructions():
        if keyword == "FROM":
            root = stages / (rest.partition(" AS ")[2] or "final")
            _base(root)
        elif keyword == "COPY":
            _copy(rest.split(), root, stages)
        elif keyword == "RUN":
            command = [*entering(root), "sh", "-c", rest]
            subprocess.run(command, env=variables | BASE_VARIABLES, check=True, timeout=900)


@frozen
class Image:
    root: Path
    user: str
    directory: str
    variables: dict
    entrypoint: list
    health_check: list

    @classmethod
    def built_in(cls, stages):
        last = dict(instructions())
        variables = last["ENV"].replace("$PATH", BASE_VARIABLES["PATH"]).split()
        return cls(
            stages / "final",
            last["USER"],
            last["WORKDIR"],
            BASE_VARIABLES | dict(each.split("=", 1) for each in variables),
            json.loads(last["ENTRYPOINT"]),
            json.loads(last["HEALTHCHECK"].partition(" CMD ")[2]),
        )

"""Asks a node without tokens from another machine, in network namespaces of its own."""

import json
import subprocess
import sys
from pathlib import Path

from contrib import sandbox
from contrib.certificates import Authority
from contrib.sandbox import run
from tests.support.disk import directory_in_memory
from tests.support.namespaces import add_bridge, add_namespace
from tests.support.waiting import wait_until

HOSTS = ("10.99.0.1", "10.99.0.2", "[fd00:99::1]")
"""The node's addresses.  The second is a secondary one, which local connections never come from."""
THERE = ("ip", "netns", "exec", "there")


def add_machines():
    add_bridge(HOSTS[0])
    add_namespace("there", "10.99.0.9", "cable")
    run("ip", "address", "add", f"{HOSTS[1]}/24", "dev", "hub")
    run("ip", "address", "add", "fd00:99::1/64", "dev", "hub", "nodad")
    run(*THERE, "ip", "address", "add", "fd00:99::9/64", "dev", "eth0", "nodad")


def start_node(folder):
    authority = Authority.create(folder)
    own = authority.issue("node", "node-1.uring", HOSTS[0])
    words = ["-b", "-d", folder / "data", "--journal-mb=16", "--advertise", f"{HOSTS[0]}:8080"]
    words += ["-e", "ssl:8080:interface=0.0.0.0", "--http", "ssl:8081:interface=[::]"]
    words += [
        "--peer-ca",
        authority.path,
        "--peer-cert",
        own,
        "--peer-key",
        own.with_suffix(".key"),
    ]
    return subprocess.Popen([sys.executable, "-m", "twisted", "uring", *words])


def get(machine, url, *options):
    words = [*machine, "curl", "--silent", "--insecure", *options, f"https://{url}/kv/a"]
    return json.loads(subprocess.run(words, capture_output=True, check=False).stdout or "{}")


def check():
    urls = [f"{HOSTS[0]}:8080", f"{HOSTS[1]}:8080", f"{HOSTS[2]}:8081"]
    wait_until(lambda: get((), urls[0]).get("status") == 404, "the node")
    for url in urls:
        assert get((), url)["status"] == 404, url
        assert get(THERE, url, "-H", "Host: localhost")["status"] == 401, url
    command = get(THERE, urls[0])["detail"].rpartition(": ")[2]
    token = json.loads(run("bash", "-c", f"{sys.executable} -m {command}"))["token"]
    for url in urls:
        assert get(THERE, url, "-H", f"Authorization: Bearer {token}")["status"] == 404, url


def main():
    if not sandbox.is_inside():
        return sandbox.run_inside(__spec__.name, ())
    add_machines()
    with directory_in_memory() as folder:
        node = start_node(Path(folder))
        try:
            check()
        finally:
            node.kill()
            node.wait()
    return 0


if __name__ == "__main__":
    sys.exit(main())

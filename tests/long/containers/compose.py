"""Runs the services that ``docker compose config`` finds in the projects."""

import json
import sys
from contextlib import contextmanager
from pathlib import Path

from contrib import ROOT
from contrib.sandbox import run, works
from tests.long.containers.checks import Cluster, passed, uring
from tests.long.containers.engine import PATIENCE, Container
from tests.support.programs import Program, find
from tests.support.waiting import wait_until


def services(file):
    command = [find("docker-compose"), "-f", str(file), "config", "--format=json"]
    return json.loads(run(*command))["services"]


def container(engine, project, name, service):
    assert Path(service["build"]["context"], service["build"]["dockerfile"]).is_file()
    assert service["read_only"]
    mounts = []
    for each in service["volumes"]:
        source = each["source"]
        if each["type"] == "volume":
            folder = Path(f"{engine.image.root}{each['target']}").stat()
            owner = folder.st_uid, folder.st_gid, folder.st_mode
            source = engine.volume(f"{project}-{source}", *owner)
        mounts.append((source, each["target"], each.get("read_only", False)))
    names = [name, *(service["networks"]["default"] or {}).get("aliases", ())]
    variables, user = service["environment"], service.get("user", "")
    return Container(engine, f"{project}-{name}", names, variables, mounts, user)


def cluster_of(engine, folder):
    found = services(folder / "compose.yaml")
    nodes = [container(engine, folder.name, *each) for each in found.items()]
    _, *test = found["uring-1"]["healthcheck"]["test"]
    return Cluster(engine, folder, nodes, lambda n: not n.execute(*test, check=False).returncode)


@contextmanager
def published(service, node):
    (port,) = service["ports"]
    command = [sys.executable, "-m", "twisted", "portforward", f"--host={node.address}"]
    command.append(f"--port=tcp:{port['published']}:interface={port['host_ip']}")
    command.append(f"--dest_port={port['target']}")
    with Program(command, node.log.with_suffix(".forwarding")):
        connect = f"echo > /dev/tcp/{port['host_ip']}/{port['published']}"
        wait_until(lambda: works("bash", "-c", connect), "the published port", PATIENCE)
        yield


def development(engine):
    (service,) = services(ROOT / "compose.yaml").values()
    node = container(engine, "development", "uring", service)
    node.start()
    health = engine.image.health_check
    wait_until(
        lambda: not node.execute(*health, check=False).returncode, f"see {node.log}", PATIENCE
    )
    with published(service, node):
        uring("put", "greeting", "hello", HOME=str(engine.folder))
    node.stop()
    passed("the node for development accepts a write from the host")


def one_node(engine):
    folder, home = engine.folder / "one", str(engine.folder / "home")
    uring("init", "--compose", "--nodes=1", "--dir", folder, HOME=home)
    cluster = cluster_of(engine, folder)
    (first,) = cluster.nodes
    first.start()
    cluster.wait()
    with published(services(folder / "compose.yaml")["uring-1"], first):
        uring("put", "greeting", "hello", HOME=home)
    passed("a single node accepts a write from the host")
    for name in ("uring-2", "uring-3"):
        uring("init", "--add", name, "--dir", folder, HOME=home)
    cluster.nodes += cluster_of(engine, folder).nodes[1:]
    for number, node in enumerate(cluster.nodes[1:], 2):
        node.start()
        cluster.wait_until_listening(node)
        cluster.admin("members", "add", str(number), f"uring-{number}:8080")
    cluster.wait()
    cluster.expect_data()
    cluster.stop()
    passed("it grows to three nodes")
    uring("init", "--require-certificates", "--dir", folder, HOME=home)
    for node in cluster.nodes:
        node.start()
    cluster.wait()
    cluster.admin("--cert=/etc/uring/node.pem", "--key=/etc/uring/node.key", "members")
    with published(services(folder / "compose.yaml")["uring-1"], first):
        uring("put", "greeting", "again", HOME=home)
    cluster.stop()
    passed("the nodes stay healthy when they require certificates")


def three_nodes(engine):
    folder = engine.folder / "three"
    uring("init", "--compose", "--no-settings", "--dir", folder)
    cluster = cluster_of(engine, folder)
    cluster.form((3, 1, 2))
    cluster.admin("doctor")
    cluster.restart_all()
    cluster.restart_in_turn("uring")
    cluster.renew()
    cluster.lose_volume()
    backup = cluster.backup()
    cluster.stop()
    for node in cluster.nodes[1:]:
        node.lose_data()
    first = cluster.nodes[0]
    restore = ["uring", "restore", backup, "--replace", "--id=1", "--advertise=uring-1:8080"]
    first.start([*restore, "--data-dir=/data/node"])
    assert first.process.wait(PATIENCE) == 0, f"see {first.log}"
    engine.release(first.address)
    cluster.start_restored()
    cluster.stop()


def check(engine):
    development(engine)
    one_node(engine)
    three_nodes(engine)

"""Applies the manifests to a real control plane, and runs the pods that its controller creates."""

import os
import re
import signal
import ssl
from base64 import b64decode
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from attrs import define

from tests.long.containers import disruptions
from tests.long.containers.checks import Cluster, passed, uring
from tests.long.containers.engine import PATIENCE, Container, Engine
from tests.long.etcd_clients.control_plane import ApiServer, api_server, controller_manager
from tests.support.etcd import Certificates, running_etcd
from tests.support.waiting import wait_until

NAMESPACE = "/api/v1/namespaces/uring"
STATEFUL_SET = "/apis/apps/v1/namespaces/uring/statefulsets/uring"


@define
class Kubelet:
    """Turns the objects of the API server into containers."""

    engine: Engine
    server: ApiServer

    def get(self, path):
        return self.server.call("GET", f"{NAMESPACE}/{path}")

    def container(self, name):
        pod = self.get(f"pods/{name}")
        (container,), security = pod["spec"]["containers"], pod["spec"]["securityContext"]
        assert container["securityContext"]["readOnlyRootFilesystem"]
        assert security["fsGroup"] == security["runAsGroup"]
        volumes = {each["name"]: self.volume(pod, each) for each in pod["spec"]["volumes"]}
        mounts = [
            (volumes[each["name"]], each["mountPath"], each.get("readOnly", False))
            for each in container["volumeMounts"]
        ]
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        return Container(self.engine, name, self._names(pod), _variables(pod), mounts, user)

    def volume(self, pod, volume):
        group = pod["spec"]["securityContext"]["fsGroup"]
        if "secret" not in volume:
            claim = self.get(
                f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
            )
            return self.engine.volume(claim["metadata"]["name"], 0, group, 0o2775)
        secret = volume["secret"]
        folder = self.engine.volume(f"secret-{pod['metadata']['name']}", 0, group, 0o2755)
        # Like the kubelet, this replaces all files at once, by a link.
        data, new = self.get(f"secrets/{secret['secretName']}")["data"], Path(mkdtemp(dir=folder))
        os.chmod(new, 0o2755)
        for item in secret["items"]:
            file, top = new / item["path"], item["path"].partition("/")[0]
            file.parent.mkdir(exist_ok=True)
            file.write_bytes(b64decode(data[item["key"]]))
            file.chmod(secret["defaultMode"])
            with suppress(FileExistsError):
                (folder / top).symlink_to(f"..data/{top}")
        (folder / "..new").symlink_to(new.name)
        (folder / "..new").replace(folder / "..data")
        return folder

    def _names(self, pod):
        """The name of an ordinary service leads to its pods, instead of a virtual address."""
        own, shared = [], []
        for service in self.get("services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            if not spec["selector"].items() <= pod["metadata"].get("labels", {}).items():
                continue
            if spec["clusterIP"] != "None":
                shared.append(f"{name}.uring.svc")
            elif name == pod["spec"]["subdomain"] and spec.get("publishNotReadyAddresses"):
                own.append(f"{pod['spec']['hostname']}.{name}.uring.svc")
        return [*own, *shared]


def _variables(pod):
    found = {}
    for each in pod["spec"]["containers"][0].get("env", ()):
        if "value" in each:
            found[each["name"]] = re.sub(r"\$\((\w+)\)", lambda m: found[m[1]], each["value"])
        else:
            label = each["valueFrom"]["fieldRef"]["fieldPath"].split("'")[1]
            found[each["name"]] = pod["metadata"]["labels"][label]
    return found


def _succeeds(container, probe, node):
    request, context = container[probe]["httpGet"], ssl._create_unverified_context()
    (port,) = (p["containerPort"] for p in container["ports"] if p["name"] == request["port"])
    opener = build_opener(HTTPSHandler(context=context), ProxyHandler({}))
    url = f"{request['scheme']}://{node.address}:{port}{request['path']}"
    with suppress(OSError), opener.open(url, timeout=container[probe]["timeoutSeconds"]):
        return True
    return False


def _apply(server, folder):
    server.kubectl("apply", "--warnings-as-errors", "-f", folder / "namespace.yaml")
    server.kubectl("apply", "--warnings-as-errors", "-f", folder / "kubernetes")
    pods = f"{NAMESPACE}/pods"
    wait_until(lambda: len(server.call("GET", pods)["items"]) == 3, "three pods", PATIENCE)
    server.kubectl("apply", "--warnings-as-errors", "-f", folder / "restore.yaml")
    unrestricted = {
        "metadata": {"name": "a"},
        "spec": {"containers": [{"name": "a", "image": "a"}]},
    }
    assert server.status("POST", pods, unrestricted) == 403
    passed('kube-apiserver enforces "restricted", and accepts the files and their pods')


def _run(engine, server, folder):
    kubelet, spec = Kubelet(engine, server), server.call("GET", STATEFUL_SET)["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    nodes = [kubelet.container(f"uring-{number}") for number in (1, 2, 3)]
    cluster = Cluster(engine, folder, nodes, lambda n: _succeeds(container, "readinessProbe", n))

    def before_stop(node):
        engine.publish(node.address, node.names[:1])
        node.execute(*container["lifecycle"]["preStop"]["exec"]["command"])

    def deliver():
        server.kubectl("apply", "-f", folder / "kubernetes/secrets.yaml")
        for node in nodes:
            kubelet.container(node.name)

    cluster.form((2, 3, 1))
    cluster.restart_all()
    cluster.restart_in_turn("uring.uring.svc", before_stop, spec["minReadySeconds"])
    cluster.renew(deliver)
    cluster.lose_volume()
    backup = cluster.backup()

    cluster.stop(signal.SIGKILL)
    for node in nodes[:2]:
        node.lose_data()
        node.start()
    cluster.expect_waiting(*nodes[:2])
    for node in nodes[:2]:
        assert all(_succeeds(container, each, node) for each in ("startupProbe", "livenessProbe"))
        node.stop()
    passed("two empty volumes found no cluster, and their pods stay alive")

    for node in nodes[1:]:
        node.lose_data()
    restore = kubelet.container("uring-restore")
    restore.start(kubelet.get("pods/uring-restore")["spec"]["containers"][0]["command"])
    place = ["--id=1", f"--advertise={nodes[0].names[0]}:8080", "--data-dir=/data/node"]
    restore.execute("uring", "restore", backup, "--replace", *place)
    restore.stop(signal.SIGKILL)
    cluster.start_restored()
    cluster.stop()


def check(engine):
    folder, plane = engine.folder / "manifests", engine.folder / "control-plane"
    uring("init", "--kubernetes", "--image=registry.example/uring:1", "--no-settings", "-d", folder)
    plane.mkdir()
    tls = Certificates.create(plane / "certificates", "kube-apiserver")
    with running_etcd(plane, 1, tls=tls) as stores, api_server(plane, stores) as server:
        with controller_manager(plane, server, "serviceaccount,statefulset"):
            _apply(server, folder)
        _run(engine, server, folder)
        disruptions.check(plane, server, folder)

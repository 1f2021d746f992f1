"""The programs of Kubernetes that use its store, as processes on the loopback interface."""

import json
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

from attrs import frozen
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from prometheus_client.parser import text_string_to_metric_families

from contrib.cluster import free_ports
from tests.support.etcd import HOST, Certificates, Server
from tests.support.programs import Program, find
from tests.support.waiting import wait_until

TOKEN = "token-of-the-test"
START_SECONDS = 180.0
CONTROLLERS = "namespace,garbagecollector,deployment,replicaset,serviceaccount"


@frozen
class ApiServer:
    url: str
    tls: Certificates
    kubeconfig: Path

    def open(self, method, path, body=None, accept="application/json", **query):
        headers = {"Authorization": f"Bearer {TOKEN}", "Accept": accept}
        headers["Content-Type"] = "application/json"
        data = None if body is None else json.dumps(body).encode()
        request = Request(f"{self.url}{path}?{urlencode(query)}", data, headers, method=method)
        context = ssl.create_default_context(cafile=self.tls.authority)
        return urlopen(request, timeout=90, context=context)

    def call(self, method, path, body=None, **options):
        """Return the object in the response.  Raises HTTPError."""
        with self.open(method, path, body, **options) as response:
            return json.load(response)

    def status(self, method, path, body=None, **options):
        try:
            with self.open(method, path, body, **options) as response:
                return response.status
        except HTTPError as error:
            return error.code

    def watch(self, path, version, seconds=60, **query):
        """Yield the type and the object of each event after ``version``."""
        query |= {"watch": "true", "resourceVersion": version, "timeoutSeconds": seconds}
        with self.open("GET", path, **query) as response:
            for event in map(json.loads, response):
                yield event["type"], event["object"]

    def metric(self, name, **labels):
        """Return the sum of the samples with these labels."""
        with self.open("GET", "/metrics", accept="text/plain") as response:
            lines = [line.decode() for line in response if line.startswith(name.encode())]
        return sum(
            sample.value
            for family in text_string_to_metric_families("".join(lines))
            for sample in family.samples
            if labels.items() <= sample.labels.items()
        )

    def kubectl(self, *words):
        command = [find("kubectl"), f"--kubeconfig={self.kubeconfig}", *words]
        command.append(f"--cache-dir={self.kubeconfig.with_suffix('.cache')}")
        subprocess.run(command, check=True, capture_output=True)

    def is_ready(self):
        with suppress(OSError):
            return self.status("GET", "/readyz") == 200
        return False


def _signing_key(directory: Path) -> Path:
    """Return the file of the key for service accounts, which all API servers share."""
    path = directory / "service-accounts.key"
    if not path.exists():
        key = rsa.generate_private_key(65_537, 2048)
        form = Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()
        path.write_bytes(key.private_bytes(*form))
    return path


@contextmanager
def api_server(directory: Path, stores: list[Server], *options: str) -> Iterator[ApiServer]:
    (port,), tls = free_ports(1), stores[0].tls
    key, tokens = tls.server.with_suffix(".key"), directory / "tokens.csv"
    tokens.write_text(f"{TOKEN},admin,1,system:masters\n")
    signing_key = _signing_key(directory)
    server = ApiServer(f"https://{HOST}:{port}", tls, directory / f"kubeconfig-{port}")
    cluster = {"server": server.url, "certificate-authority": str(tls.authority)}
    configuration = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    server.kubeconfig.write_text(json.dumps(configuration))
    command = [
        find("kube-apiserver"),
        f"--etcd-servers={','.join(each.url for each in stores)}",
        f"--etcd-cafile={tls.authority}",
        f"--etcd-certfile={tls.client}",
        f"--etcd-keyfile={tls.client.with_suffix('.key')}",
        f"--bind-address={HOST}",
        f"--advertise-address={HOST}",
        f"--secure-port={port}",
        "--endpoint-reconciler-type=none",  # it refuses the loopback address
        f"--tls-cert-file={tls.server}",
        f"--tls-private-key-file={key}",
        f"--token-auth-file={tokens}",
        f"--service-account-issuer={server.url}",
        f"--service-account-key-file={signing_key}",
        f"--service-account-signing-key-file={signing_key}",
        "--service-cluster-ip-range=10.96.0.0/24",
        *options,
    ]
    log = directory / f"kube-apiserver-{port}.log"
    with Program(command, log) as program:
        wait_until(lambda: program.has_exited or server.is_ready(), f"see {log}", START_SECONDS)
        if program.has_exited:
            raise RuntimeError(f"kube-apiserver has ended; see {log}")
        yield server


def scheduler(directory: Path, server: ApiServer):
    command = [find("kube-scheduler"), f"--kubeconfig={server.kubeconfig}", "--secure-port=0"]
    return Program(command, directory / "kube-scheduler.log")


def controller_manager(directory: Path, server: ApiServer, controllers: str = CONTROLLERS):
    command = [find("kube-controller-manager"), f"--kubeconfig={server.kubeconfig}"]
    command += [f"--controllers={controllers}", "--secure-port=0", "--leader-elect=false"]
    return Program(command, directory / "kube-controller-manager.log")

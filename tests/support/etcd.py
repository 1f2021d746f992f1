"""Clusters of etcd, as processes on this machine."""

import json
import ssl
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

from attrs import frozen

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.support.leftovers import shared_fixture
from tests.support.programs import Program, find
from tests.support.waiting import wait_until

HOST = "127.0.0.1"


@frozen
class Certificates:
    """The files for mutual TLS between servers and their client."""

    authority: Path
    server: Path
    client: Path
    """Its common name is the stem.  The keys are beside the certificates."""

    @classmethod
    def create(cls, directory, client):
        authority = Authority.create(directory)
        server = authority.issue("server", "localhost", HOST)
        return cls(authority.path, server, authority.issue(client, client))

    def context(self):
        context = ssl.create_default_context(cafile=self.authority)
        context.load_cert_chain(self.client, self.client.with_suffix(".key"))
        return context


class Server:
    """A member of etcd, or a node of uring, as a client of etcd's API sees it."""

    def __init__(self, port, tls):
        self.port, self.tls = port, tls
        self.endpoint = f"{HOST}:{port}"
        self.url = f"{'https' if tls else 'http'}://{self.endpoint}"

    def _open(self, path, body, timeout):
        context = self.tls.context() if self.tls else None
        return urlopen(self.url + path, body, timeout, context=context)

    def is_healthy(self):
        with suppress(OSError), self._open("/health", None, 2) as response:
            return response.status == 200
        return False

    def call(self, path, **fields):
        """Return the response to a JSON request."""
        with self._open(f"/v3/{path}", json.dumps(fields).encode(), 5) as response:
            return json.load(response)

    def is_leader(self):
        with suppress(OSError):
            status = self.call("maintenance/status")
            return status.get("leader") == status["header"]["member_id"]
        return False


class Member(Server, Program):
    """The member ``number`` of etcd.  It keeps its ports and its data when it is restarted."""

    def __init__(self, directory, number, peer_urls, tls, options):
        Server.__init__(self, *free_ports(1), tls)
        self.peer_url, self.data_dir = peer_urls[number], directory / f"etcd-{number}"
        command = [
            find("etcd"),
            f"--name=m{number}",
            f"--data-dir={self.data_dir}",
            "--initial-cluster=" + ",".join(f"m{n}={url}" for n, url in enumerate(peer_urls)),
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
        ]
        if tls:
            command += [f"--cert-file={tls.server}", f"--key-file={tls.server.with_suffix('.key')}"]
            command += [f"--trusted-ca-file={tls.authority}", "--client-cert-auth"]
        Program.__init__(self, [*command, *options], directory / f"etcd-{number}.log")


def wait_until_healthy(servers, what="healthy servers"):
    wait_until(lambda: all(each.is_healthy() for each in servers), what)


@contextmanager
def running_etcd(directory, count, *options, tls=None):
    """Yield the members of a healthy cluster.  Raises SkipTest if etcd is not installed."""
    directory.mkdir(parents=True, exist_ok=True)
    peer_urls = [f"http://{HOST}:{port}" for port in free_ports(count)]
    members = [Member(directory, number, peer_urls, tls, options) for number in range(count)]
    with ExitStack() as stack:
        for member in members:
            stack.enter_context(member)
        wait_until_healthy(members, f"see {directory}")
        yield members


@shared_fixture
def shared_etcd(stack):
    """Return the only member of a cluster that runs until this process exits."""
    directory = stack.enter_context(TemporaryDirectory(prefix="uring-etcd-"))
    return stack.enter_context(running_etcd(Path(directory), 1))[0]

"""An etcd cluster as companies run it: mutual TLS with a chain, passwords, and no JSON gateway."""

import shutil
import signal
import subprocess
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.integration.base import free_ports
from tests.long.etcd_clients.servers import HOST, Server, find, until
from uring.errors import UringError
from uring.etcd_engine.address import parse
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.grpc.methods import Method
from uring.etcd_protocol import messages as m
from uring.runtime import threaded

COMPACT = Method("KV/Compact", m.Response)
ALARM = Method("Maintenance/Alarm", m.AlarmResponse, has_header=False)
_ADD_MEMBER = Method("Cluster/MemberAdd", m.MemberAddResponse)
_REMOVE_MEMBER = Method("Cluster/MemberRemove", m.MembersResponse)
_PROMOTE_MEMBER = Method("Cluster/MemberPromote", m.MembersResponse)
_LIST_MEMBERS = Method("Cluster/MemberList", m.MembersResponse, is_read=True)
_CHANGE_PASSWORD = Method("Auth/UserChangePassword", m.Response)
PASSWORD = "s3cret p@ss/word"


def issue(directory, name, signer=None, is_authority=False):
    """Write NAME.key, and NAME.pem with the certificates of the chain below the root.

    Return what signs further certificates.
    """
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    issuer, signing_key, above = signer or (subject, key, b"")
    certificate = (
        x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .add_extension(x509.BasicConstraints(is_authority, None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address(HOST))]), False)
        .sign(signing_key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    chain = certificate.public_bytes(pem) + above
    (directory / f"{name}.pem").write_bytes(chain)
    (directory / f"{name}.key").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return subject, key, chain if signer else b""


class SecuredEtcd(ExitStack):
    """The user ``app`` may use the keys below /uring/.  ``options`` are added to etcd's."""

    def __init__(self, directory, count, *options):
        super().__init__()
        self.directory, self._options = directory, options
        ports = free_ports(2 * count)
        self._peers = [f"http://{HOST}:{port}" for port in ports[:count]]
        self.members = [
            Server([], directory / f"etcd-{n}.log", port) for n, port in enumerate(ports[count:])
        ]
        self.hosts = ",".join(each.endpoint for each in self.members)
        self.files = f"ca={directory}/ca.pem&cert={directory}/client.pem&key={directory}/client.key"
        self.address = f"etcds://app@{self.hosts}?{self.files}&password-file={directory}/password"

    def __enter__(self):
        directory = self.directory
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "password").write_text(f"{PASSWORD}\n")
        root = issue(directory, "ca", is_authority=True)
        self.intermediate = issue(directory, "intermediate", root, is_authority=True)
        issue(directory, "server", self.intermediate)
        issue(directory, "client", self.intermediate)
        issue(directory, "root", root)  # its Common Name is the user
        try:
            for number, member in enumerate(self.members):
                self.callback(member.kill)
                self.start(number, "new")
            runtime = threaded.ThreadedRuntime(lambda each: each)
            address = parse(f"etcds://{self.hosts}?{self.files.replace('/client.', '/root.')}")
            self._channel = Channel(address, runtime, runtime.network(None))
            self.callback(lambda: threaded.run(self._channel.close()))
            self.until_healthy()
            for words in (
                ["user", "add", "root:root"],
                ["user", "grant-role", "root", "root"],
                ["user", "add", f"app:{PASSWORD}"],
                ["role", "add", "app"],
                ["role", "grant-permission", "app", "--prefix", "readwrite", "/uring/"],
                ["user", "grant-role", "app", "app"],
                ["auth", "enable"],
            ):
                self.etcdctl(*words)
        except BaseException:
            self.close()
            raise
        return self

    def start(self, number, state="existing"):
        member, peer, directory = self.members[number], self._peers[number], self.directory
        options = {
            "name": f"m{number}",
            "data-dir": directory / f"etcd-{number}",
            "initial-cluster": ",".join(f"m{n}={url}" for n, url in enumerate(self._peers)),
            "initial-cluster-state": state,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "listen-client-urls": f"https://{member.endpoint}",
            "advertise-client-urls": f"https://{member.endpoint}",
            "client-cert-auth": "true",
            "trusted-ca-file": directory / "ca.pem",
            "cert-file": directory / "server.pem",
            "key-file": directory / "server.key",
            "enable-grpc-gateway": "false",
            "bcrypt-cost": 4,
            "strict-reconfig-check": "false",
            "heartbeat-interval": 50,
            "election-timeout": 500,
            "logger": "zap",
            "log-level": "error",
        }
        words = [f"--{name}={value}" for name, value in options.items()]
        member.command = [find("etcd"), *words, *self._options]
        member.start()

    def etcdctl(self, *words):
        directory = self.directory
        files = f"--cacert={directory}/ca.pem", f"--cert={directory}/root.pem"
        endpoints = ",".join(f"https://{each.endpoint}" for each in self.members)
        command = [find("etcdctl"), f"--endpoints={endpoints}", "--command-timeout=30s", *files]
        command += ["--dial-timeout=30s", f"--key={directory}/root.key", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def call(self, method, request):
        """Make a call as root."""
        return threaded.run(self._channel.call(method, request, repeatable=True))

    def _ask(self, number, method, request):
        """Return the response of one member, or None."""
        with suppress(UringError, Refusal):
            endpoint = self._channel.endpoints[number]
            return threaded.run(self._channel.call_at(endpoint, method, request))
        return None

    def status(self, number):
        return self._ask(number, methods.STATUS, m.Empty())

    def leader(self):
        """Return the number of the leader, or None."""
        for number in range(len(self.members)):
            status = self.status(number)
            if status and status.leader == status.header.member_id:
                return number
        return None

    def until_healthy(self):
        """Wait until every member serves linearizable reads.  Start those that have ended."""

        def serves(number):
            if self.members[number].process.poll() is not None:
                self.start(number)
            return self._ask(number, methods.RANGE, m.RangeRequest(b"a"))

        numbers = range(len(self.members))
        until(lambda: all(map(serves, numbers)), f"see {self.directory}", 300)

    def compact(self, physical=False):
        """Compact everything but the present revision, and return that."""
        revision = self.call(methods.RANGE, m.RangeRequest(b"a")).header.revision
        with suppress(Refusal):  # nothing has changed since the last time
            self.call(COMPACT, m.CompactionRequest(revision, physical))
        return revision

    def change_password(self, name, password):
        self.call(_CHANGE_PASSWORD, m.AuthenticateRequest(name, password))  # it has these fields

    def pause(self, number):
        self.members[number].process.send_signal(signal.SIGSTOP)

    def resume(self, number):
        self.members[number].process.send_signal(signal.SIGCONT)

    def replace(self, number):
        """Replace a member by one without data, which is a learner at first."""
        peer = self._peers[number]

        def listed():
            members = self._insist(_LIST_MEMBERS, m.MemberListRequest(linearizable=True)).members
            return next((each for each in members if peer in each.peerURLs), None)

        def attempt(method, request):
            with suppress(UringError, Refusal):
                self.call(method, request)

        self.members[number].kill()
        old = listed().ID
        until(lambda: attempt(_REMOVE_MEMBER, m.MemberRequest(old)) or not listed(), "removal", 300)
        shutil.rmtree(self.directory / f"etcd-{number}")
        until(
            lambda: listed() or attempt(_ADD_MEMBER, m.MemberAddRequest((peer,), True)),
            "adding",
            300,
        )

        def is_voter():
            if self.members[number].process.poll() is not None:
                self.start(number)
            member = listed()
            if self.status(number):
                attempt(_PROMOTE_MEMBER, m.MemberRequest(member.ID))
            return not member.isLearner

        until(is_voter, "promotion", 300)

    def _insist(self, method, request):
        found = []

        def answers():
            with suppress(UringError):
                self.call(methods.RANGE, m.RangeRequest(b"a"))  # etcd 3.4 lists members from memory
                found.append(self.call(method, request))
            return found

        until(answers, method.name, 300)
        return found[0]

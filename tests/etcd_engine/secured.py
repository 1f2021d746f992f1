"""An etcd cluster as companies run it: mutual TLS with a chain, passwords, and no JSON gateway."""

import shutil
import signal
import subprocess
from contextlib import ExitStack, suppress

from contrib.certificates import Authority
from tests.support.etcd import HOST, Certificates, running_etcd
from tests.support.programs import find
from tests.support.waiting import TEST_SECONDS, wait_until
from uring.core.etcd_protocol import messages as m
from uring.errors import UringError
from uring.etcd_engine.address import parse
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.grpc.methods import Method
from uring.utils.runtime import threaded

COMPACT = Method("KV/Compact", m.Response)
ALARM = Method("Maintenance/Alarm", m.AlarmResponse, has_header=False)
_ADD_MEMBER = Method("Cluster/MemberAdd", m.MemberAddResponse)
_REMOVE_MEMBER = Method("Cluster/MemberRemove", m.MembersResponse)
_PROMOTE_MEMBER = Method("Cluster/MemberPromote", m.MembersResponse)
_LIST_MEMBERS = Method("Cluster/MemberList", m.MembersResponse, is_read=True)
_CHANGE_PASSWORD = Method("Auth/UserChangePassword", m.Response)
PASSWORD = "s3cret p@ss/word"
_OPTIONS = (
    "--enable-grpc-gateway=false",
    "--bcrypt-cost=4",
    "--strict-reconfig-check=false",
    "--heartbeat-interval=50",
    "--election-timeout=500",
    "--logger=zap",
    "--log-level=error",
)


class SecuredEtcd(ExitStack):
    """The user ``app`` may use the keys below /uring/.  ``options`` are added to etcd's."""

    def __init__(self, directory, count, *options):
        super().__init__()
        self.directory, self._count, self._options = directory, count, options
        self.files = f"ca={directory}/ca.pem&cert={directory}/client.pem&key={directory}/client.key"

    def __enter__(self):
        try:
            self._start_members()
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

    def _start_members(self):
        directory, authority = self.directory, Authority.create(self.directory)
        (directory / "password").write_text(f"{PASSWORD}\n")
        self.intermediate = authority.intermediate("intermediate")
        self.intermediate.issue("client")
        root = authority.issue("root")  # its Common Name is the user
        tls = Certificates(authority.path, self.intermediate.issue("server", HOST), root)
        running = running_etcd(directory, self._count, *_OPTIONS, *self._options, tls=tls)
        self.members = self.enter_context(running)
        for member in self.members:
            member.command.append("--initial-cluster-state=existing")  # for replace()
        self.hosts = ",".join(each.endpoint for each in self.members)
        self.address = f"etcds://app@{self.hosts}?{self.files}&password-file={directory}/password"
        runtime = threaded.ThreadedRuntime(lambda each: each)
        address = parse(f"etcds://{self.hosts}?{self.files.replace('/client.', '/root.')}")
        self._channel = Channel(address, runtime, runtime.network(None))
        self.callback(lambda: threaded.run(self._channel.close()))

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
            if self.members[number].has_exited:
                self.members[number].start()
            return self._ask(number, methods.RANGE, m.RangeRequest(key=b"a"))

        numbers = range(len(self.members))
        wait_until(lambda: all(map(serves, numbers)), f"see {self.directory}", TEST_SECONDS)

    def compact(self, physical=False):
        """Compact everything but the present revision, and return that."""
        revision = self.call(methods.RANGE, m.RangeRequest(key=b"a")).header.revision
        with suppress(Refusal):  # nothing has changed since the last time
            self.call(COMPACT, m.CompactionRequest(revision=revision, physical=physical))
        return revision

    def change_password(self, name, password):
        self.call(
            _CHANGE_PASSWORD, m.AuthenticateRequest(name=name, password=password)
        )  # it has these fields

    def pause(self, number):
        self.members[number].send_signal(signal.SIGSTOP)

    def replace(self, number):
        """Replace a member by one without data, which is a learner at first."""
        peer = self.members[number].peer_url

        def listed():
            members = self._insist(_LIST_MEMBERS, m.MemberListRequest(linearizable=True)).members
            return next((each for each in members if peer in each.peerURLs), None)

        def attempt(method, request):
            with suppress(UringError, Refusal):
                self.call(method, request)

        self.members[number].kill()
        old = listed().ID
        wait_until(
            lambda: attempt(_REMOVE_MEMBER, m.MemberRequest(ID=old)) or not listed(), "removal", 300
        )
        shutil.rmtree(self.members[number].data_dir)
        wait_until(
            lambda: (
                listed()
                or attempt(_ADD_MEMBER, m.MemberAddRequest(peerURLs=(peer,), isLearner=True))
            ),
            "adding",
            300,
        )

        def is_voter():
            if self.members[number].has_exited:
                self.members[number].start()
            member = listed()
            if self.status(number):
                attempt(_PROMOTE_MEMBER, m.MemberRequest(ID=member.ID))
            return not member.isLearner

        wait_until(is_voter, "promotion", TEST_SECONDS)

    def _insist(self, method, request):
        def answer():
            self.call(methods.RANGE, m.RangeRequest(key=b"a"))  # etcd 3.4 lists members from memory
            return self.call(method, request)

        return wait_until(answer, method.name, 300, ignoring=UringError)

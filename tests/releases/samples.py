"""Lets a release's own code write the samples of its stored data.

The cluster sample, ``fixtures/COMMIT.tar.xz``, contains:

- ``stopped``, ``killed``: the only member of a cluster, after SIGTERM and after SIGKILL
- ``power-cut``: the same, without anything that was not synced (format 1 only)
- ``backup``: its backup
- ``single.json``: what it has shown to clients, its tokens, the leases of its workers, and from
  0.4.0 on the report of ``jobs_program.py`` about its timers and schedules
- ``member-1`` to ``member-3``: the members of a cluster after SIGKILL.  2 and 3 began with a
  snapshot, and 3 lacks the later half of the log.
- ``cluster.json``: what this cluster has shown

The application sample, ``fixtures/COMMIT-application.tar.xz``, exists from 0.5.0 on:

- ``database``: the SQLite database of ``application_program.py``, with outbox and fence rows
- ``node``: the only member of the application's cluster
- ``application.json``: what the release has read from both

The ring sample, ``fixtures/COMMIT-ring.tar.xz``, exists from 0.9.0 on:

- ``node``: the only member of a cluster with a named ring
- ``a``, ``b``: the data and the directories of ``ring_program.py``'s workers

The rivals sample, ``fixtures/COMMIT-rivals.tar.xz``, is a ring sample of format 1 in which ``a``
was put back from an earlier copy.  That worker therefore has rival copies of the vnodes of ``b``.

The service sample, ``fixtures/COMMIT-service.tar.xz``, is what ``service_program.py`` has left:

- ``uring-node``: the folder of ``uring up -- COMMAND``, with partitions and a named ring
- ``a``, ``b``: the ``FolderStorage`` roots and the directories of the ring's workers
- ``backup``: the ring's backup, whose newest state has patches from 0.20.0 on
- ``service.json``: the files of two states of that backup, and the partitions' fencing tokens
"""

import io
import json
import os
import shutil
import signal
import subprocess
import tarfile
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from websockets.sync.client import connect

from contrib.cluster import free_ports
from tests.releases import application, jobs
from tests.releases.contents import call, contents, request
from tests.support.programs import environment_for
from tests.support.waiting import wait_until

TTL_SECONDS = 3600
SERVICE_SECONDS = 180
DAYS_BEHIND = 3650
"""Jobs are left with a clock that is behind, so that they are overdue on every machine."""
COMPACTING = ("--snapshot-entries=10", "--trailing-entries=2")


class Installation:
    """An installed release, whose nodes keep their data in ``folder``."""

    def __init__(self, release, python, folder):
        self.python = python
        self.folder = folder
        self.ports = free_ports(3)
        self.has_format_1 = release.storage_format == 1
        self.has_timers = release.has_timers

    @contextmanager
    def node(self, name, node_id, *options, end=signal.SIGKILL):
        """Run a node; yield its address."""
        address = f"127.0.0.1:{self.ports[node_id - 1]}"
        command = [self.python, "-P", "-m", "twisted", "uring", "-e", address, "-i", str(node_id)]
        command += ["-d", name, *options, *([] if self.has_format_1 else ["--journal-mb=16"])]
        process = subprocess.Popen(
            command, cwd=self.folder, env=environment_for(self.python), stdout=subprocess.DEVNULL
        )
        try:
            wait_for(address, "/livez" if "--peer" in options else "/readyz")
            yield address
        finally:
            process.send_signal(end)
            process.wait()


def wait_for(address, path):
    wait_until(lambda: [request(address, None, "GET", path)], address + path, ignoring=OSError)


class Writer:
    """Stores something of every kind, in two halves."""

    def __init__(self, address, release):
        self.address, self.release, self.has_format_1 = address, release, release.has_format_1
        self.tokens, self.workers, self.jobs = {}, {}, None
        self.add_token("admin")

    def send(self, *arguments, **options):
        return call(self.address, self.tokens.get("admin"), *arguments, **options)

    def ring(self, name, **fields):
        headers = {"Authorization": f"Bearer {self.tokens['admin']}"}
        with connect(f"ws://{self.address}/uring", additional_headers=headers) as socket:
            command = {name: {"rid": 1, **fields}}
            socket.send(json.dumps({"As": {"protocol": "MRing", "cmd": command}}))
            reply = json.loads(socket.recv())
        assert reply["code"] == 200, reply
        return reply["data"]

    def add_token(self, role, **fields):
        self.tokens[role] = self.send("POST", "/tokens", {"role": role, **fields})["token"]

    def join(self, name, **fields):
        worker = {"instance": name, "address": f"{name}.example:9000", "ttl": TTL_SECONDS}
        self.workers[name] = self.ring("Join", node=name, **worker, **fields)["lease"]

    def lock(self, name):
        lease = self.send("POST", "/lease", {"ttl": TTL_SECONDS})["id"]
        self.send("PUT", f"/kv/{name}%2F{lease:016x}?lease={lease}", b"holder")
        return lease

    def hand_off(self, finish=True):
        found = self.send("GET", "/mring/handoff?count=1000")
        alive = {each["node"] for each in found["nodes"] if each["alive"]}
        pending = next(h for h in found["handoffs"] if {h["owner"], h["target"]} <= alive)
        fields = {"vnode": pending["vnode"], "lease": self.workers[pending["owner"]]}
        if self.has_format_1:
            fields["began"] = self.ring("BeginHandoff", **fields)["began"]
        else:
            fields["joined"] = pending["joined"]
        if finish:
            self.ring("FinishHandoff", **fields)

    def leave_jobs(self):
        """Leave timers and schedules behind, as a machine does that fails while some run."""
        options = {"token": self.tokens["admin"], "ttl": TTL_SECONDS, "days_behind": DAYS_BEHIND}
        program = jobs.running(self.release.python, "leave", [self.address], **options)
        with program as (process, self.jobs):
            process.send_signal(signal.SIGSTOP)
            for path in Path(f"/proc/{process.pid}/task").glob("*/children"):
                for witness in path.read_text().split():  # which would revoke the leases
                    os.kill(int(witness), signal.SIGKILL)

    def first_half(self):
        for number in range(30):
            self.send("PUT", f"/kv/key%2F{number % 20}", f"välue {number}".encode())
        self.send("PUT", "/kv/binary", bytes(range(256)))
        session = self.send("POST", "/lease", {"ttl": TTL_SECONDS // 2})["id"]
        self.send("PUT", f"/kv/session?lease={session}", b"alice")
        self.released = self.lock("jobs")
        self.lock("jobs")
        self.add_token("read", name="monitor", prefixes=["key/"])
        self.send("POST", "/mring", {"size": 200, "strategy": "minimal", "replicas": 2})
        self.join("w1", zone="east")
        self.join("w2", zone="west", weight=2)
        self.hand_off()

    def second_half(self):
        self.send("DELETE", f"/lease/{self.released}")
        self.add_token("write", name="application")
        self.join("w3", zone="east")
        self.hand_off()
        if self.has_format_1:
            self.send("POST", "/mring/handoff/limits", {"per_node": 7, "in_all": 9})
        self.send("DELETE", f"/lease/{self.workers['w3']}")
        self.send("DELETE", "/mring/node/w1")
        self.hand_off(finish=False)
        # Format 1 writes its state before a change of the ring, so a kill leaves these in the log.
        self.lock("reports")
        self.send("DELETE", "/kv/key%2F7")
        self.send("POST", "/kv/key%2F8/cas", {"check": "välue 28", "store": "swapped"})
        self.send("PUT", "/kv/once", b"first", headers={"Idempotency-Key": "request-1"})
        self.send("PUT", "/kv/once", b"second")
        if self.release.has_timers:
            self.leave_jobs()

    def save(self, path):
        found = {"contents": contents(self.address, self.tokens["admin"]), "tokens": self.tokens}
        found |= {"workers": self.workers, "jobs": self.jobs}
        path.write_text(json.dumps(found, indent=1))


def write_single(release):
    folder, node = release.folder, partial(release.node, "stopped", 1)
    with node("--bootstrap", *COMPACTING, end=signal.SIGTERM) as address:
        writer = Writer(address, release)
        writer.first_half()
    if release.has_format_1:
        shutil.copytree(folder / "stopped", folder / "power-cut", ignore=lambda *_: ["log"])
    with node():
        writer.second_half()
    shutil.copytree(folder / "stopped", folder / "killed")
    if release.has_format_1:
        shutil.copytree(folder / "killed" / "log", folder / "power-cut" / "log")
    with node(end=signal.SIGTERM):
        writer.save(folder / "single.json")
        (folder / "backup").write_bytes(request(address, writer.tokens["admin"], "GET", "/backup"))


def write_cluster(release):
    with ExitStack() as members:
        address = members.enter_context(release.node("member-1", 1, "--bootstrap", *COMPACTING))
        writer = Writer(address, release)
        writer.first_half()
        second = members.enter_context(release.node("member-2", 2, "--peer", address))
        with release.node("member-3", 3, "--peer", address) as third:
            for node_id, other in ((2, second), (3, third)):
                writer.send("POST", f"/node/{node_id}", {"address": other})
                wait_for(other, "/readyz")
        writer.second_half()
        writer.save(release.folder / "cluster.json")


def write_cluster_sample(release):
    write_single(release)
    write_cluster(release)


def write_application_sample(release):
    database = release.folder / "database"
    with release.node("node", 1, "--bootstrap", end=signal.SIGTERM) as address:
        application.run(release.python, "crash", database, address, DAYS_BEHIND)
        report = application.run(release.python, "leave", database, address, DAYS_BEHIND)
    (release.folder / "application.json").write_text(json.dumps(report, indent=1))


def write_ring_sample(release):
    with release.node("node", 1, "--bootstrap", end=signal.SIGTERM) as address:
        run_ring_program(release, "write", address)


def write_rivals_sample(release):
    with release.node("node", 1, "--bootstrap", end=signal.SIGTERM) as address:
        run_ring_program(release, "write-rivals", address)


def run_ring_program(release, action, address):
    program = Path(__file__).with_name("ring_program.py")
    command = [release.python, "-P", program, action, release.folder, address]
    output = subprocess.check_output(command, env=environment_for(release.python))
    return json.loads(output or "null")


def write_service_sample(release):
    report = run_service(release.python, release.folder, "write")
    (release.folder / "service.json").write_text(json.dumps(report, indent=1))


def run_service(python, folder, action):
    """Run ``service_program.py`` under ``uring up``, and return its report."""
    up = [python, "-P", "-m", "uring", "up", "-d", "uring-node", "--port", str(free_ports(1)[0])]
    program = [python, "-P", Path(__file__).with_name("service_program.py"), action]
    with TemporaryDirectory() as records:
        variables = {"URING_UP_DIR": records, "URING_JOURNAL_MB": "16"}
        result = subprocess.run(
            [*up, "--", *program],
            cwd=folder,
            env=environment_for(python) | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=SERVICE_SECONDS,
        )
    if result.returncode:
        raise RuntimeError(f"the service's step {action!r} has failed:\n{result.stderr}")
    return json.loads(result.stdout)


def anonymous(member):
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def archive(write, release, python):
    """Return the compressed archive of the files that ``write`` creates with the release."""
    content = io.BytesIO()
    with TemporaryDirectory() as name:
        folder = Path(name)
        write(Installation(release, python, folder))
        with tarfile.open(fileobj=content, mode="w:xz") as tar:
            for path in sorted(folder.iterdir()):
                tar.add(path, path.name, filter=anonymous)
    return content.getvalue()

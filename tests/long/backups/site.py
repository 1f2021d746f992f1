"""A node and the workers of a ring with a backup, and what an operator does to them."""

import json
import os
import re
import shlex
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from contrib import ROOT, SOURCE
from contrib.cluster import free_ports
from tests.long.backups import RING, VNODES
from tests.long.backups.breakpoints import request_file
from tests.long.backups.history import History, Journal
from tests.long.backups.restores import Restores
from tests.long.deployment import Deployment
from tests.long.rings.load import request
from tests.long.runner import none_of
from tests.support.nodes import running_nodes
from tests.support.programs import Program, python
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.internal import ring_state_of
from uring.client.ring_files.backups.shared.location import open_store
from uring.client.sync import UringError

TTL_SECONDS = 3
INTERVAL_SECONDS = 0.5
SUSPICION = re.compile(
    "another copy of (its|the|this)|another backup of|sequence number|backup-sequence-"
)
PROGRAMS = {
    "blocking": ["tests.long.backups.worker"],
    "asyncio": ["tests.long.backups.asgi_worker", "join"],
    "router": ["tests.long.backups.asgi_worker", "router"],
}


class Worker(Program):
    """A machine.  Its replacement has the same ``name``, but another ``disk``."""

    def __init__(self, site, name, disk):
        (port,) = free_ports(1)
        self._command = python("-m", *PROGRAMS[site.program], name, disk, port, site.ttl)
        super().__init__(self._command, site.directory / f"{disk}.log", cwd=site.directory)
        self.name = name
        self.disk = disk
        self.root = site.directory / disk / "vnodes"
        self.url = f"http://127.0.0.1:{port}"
        self.is_leaving = False
        self._site = site
        self._earlier_joins = 0

    def start(self):
        self.command = [*self._command, json.dumps(self._site.storage_options, default=str)]
        self._options["env"] = self._site.environment()
        self.is_leaving = False
        self._earlier_joins = self._count_joins() if self.log.exists() else 0
        super().start()

    def _count_joins(self):
        return self.output.count(f"{self.name} has joined")

    def wait_until_joined(self):
        def has_joined():
            assert not self.has_exited, f"{self.disk} has exited"
            return self._count_joins() > self._earlier_joins

        wait_until(has_joined, f"the join of {self.disk}")

    def leave(self):
        """Make it hand over its vnodes and exit, without waiting for that."""
        self.is_leaving = True
        request("POST", f"{self.url}/leave", b"{}")

    @property
    def is_paused(self):
        return not self.has_exited and ") T " in Path(f"/proc/{self.pid}/stat").read_text()

    def kill_backup_child(self):
        """Return whether it had one."""
        for task in Path(f"/proc/{self.pid}/task").glob("*/children"):
            with suppress(OSError):
                for pid in task.read_text().split():
                    if b".backups.copier" in Path(f"/proc/{pid}/cmdline").read_bytes():
                        os.kill(int(pid), signal.SIGKILL)
                        return True
        return False

    def resume(self):
        self.send_signal(signal.SIGCONT)


class Site(Deployment):
    def __init__(self, directory, nodes, *, ttl=TTL_SECONDS, source=SOURCE, **storage_options):
        super().__init__(directory, nodes)
        self.ttl = ttl
        self.program = "blocking"
        self.source = source
        """The folder from which commands and starting workers import uring."""
        """Whether that is the latest release."""
        self.storage_options = {
            "backup": directory / "backup",
            "backup_interval": INTERVAL_SECONDS,
            "backup_keep": 0,
            **storage_options,
        }
        self.backup = self.storage_options["backup"]
        self.store = open_store(str(self.backup))
        """For this process's own reads."""
        if not self.store.is_remote:
            self.backup.mkdir(exist_ok=True)
        self.ring = self.client.ring(RING)
        self.history = History(directory)
        self.restores = Restores(self)
        self.workers = {}
        """The current machine of each name, including those that have left."""
        self._machines = []

    @property
    def running(self):
        return [each for each in self.workers.values() if not each.has_exited]

    def environment(self):
        path = f"{self.source}{os.pathsep}{ROOT}"
        return os.environ | {"URING_ENDPOINTS": ",".join(self.addresses), "PYTHONPATH": path}

    def uring(self, *arguments):
        command = python("-m", "uring", *arguments)
        return subprocess.run(
            command, env=self.environment(), capture_output=True, text=True, timeout=WAIT_SECONDS
        )

    def new_machine(self, name):
        worker = Worker(self, name, f"{name}-{len(self._machines)}")
        self.callback(worker.kill)
        self._machines.append(worker)
        self.workers[name] = worker
        return worker

    def start_worker(self, name):
        """Start it with its previous disk, if it has one.  Do not wait for it."""
        worker = self.workers.get(name) or self.new_machine(name)
        worker.start()
        return worker

    def add(self, *names):
        for name in names:
            self.start_worker(name)
        self.wait_until_balanced()

    def remove(self, name):
        self.workers[name].leave()
        self.wait_until_balanced()

    def owners(self):
        owners = [self.ring.owner(vnode=number) for number in range(VNODES)]
        return [owner and owner.name for owner in owners]

    def vnodes_of(self, name):
        """Unlike ``owners``, this also works for a worker that is down."""
        state = ring_state_of(self.ring)
        return [it for it in range(VNODES) if state.names.get(state.vnodes[it].owner) == name]

    def stored(self, vnodes=range(VNODES)):
        """Return the names of the backup's manifests and chunks, such as ``0/1.json``."""
        return {f"{vnode}/{name}" for vnode in vnodes for name in self.store.list(str(vnode))}

    def wait_until_balanced(self):
        def is_balanced():
            if any(each.is_leaving for each in self.running):
                return False
            return set(self.owners()) == {it.name for it in self.running} and self.ring.wait(1)

        wait_until(is_balanced, "an even distribution", ignoring=UringError, interval=0.1)
        for worker in self.running:
            worker.wait_until_joined()

    def wait_until_expired(self, worker):
        wait_until(
            lambda: worker.name not in ring_state_of(self.ring).processes,
            f"the expiry of {worker.disk}'s lease",
            interval=0.1,
        )

    def pause_at(self, step, cause=lambda: None):
        """Call ``cause``, and return the first worker that reaches a breakpoint."""
        request_file(self.directory, step).touch()
        cause()
        return wait_until(lambda: next((it for it in self.running if it.is_paused), None), step)

    def replace(self, lost):
        """Restore a dead or paused worker on a new disk, with the commands that uring prints."""
        Journal(self.directory, lost.disk).lose()
        worker = self.new_machine(lost.name)
        result = self.restores.put_back(worker)
        self.accept(worker)
        self.run_printed("recover", "\n".join(result["next"]))
        return worker

    def accept(self, worker):
        """Start a worker whose disk the ring does not know."""
        worker.start()
        wait_until(lambda: worker.has_exited, "the refusal of the new directory")
        self.run_printed("accept", worker.output)
        worker.start()
        worker.wait_until_joined()

    def run_printed(self, name, text):
        (command,) = re.findall(f"uring (ring {name} .*)", text)
        done = self.uring(*shlex.split(command), "--yes")
        assert not done.returncode, f"{command} has failed: {done.stdout}{done.stderr}"

    def check_end(self):
        self.history.update()
        yield none_of(
            f"faults in {self.restores.comparisons} comparisons of a restored tenant",
            self.restores.faults,
        )
        yield none_of(
            f"writes that the workers have lost, among {self.history.acknowledged}",
            self.history.live_faults,
        )
        yield none_of(
            "current workers that suspect a copy of their disk or their backup",
            [each.disk for each in self.workers.values() if SUSPICION.search(each.output)],
        )
        yield none_of(
            "workers that have logged a traceback",
            [each.disk for each in self._machines if "Traceback" in each.output],
        )


@contextmanager
def running_site(directory, node_count=1, kind=Site, **options):
    with running_nodes(directory, node_count) as nodes, kind(directory, nodes, **options) as site:
        site.ring.create(VNODES)
        yield site

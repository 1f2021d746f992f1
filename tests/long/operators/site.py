"""The machines, the backups and the snapshots of one deployment, and the story of what happens."""

import re
import shlex
import signal
import subprocess
import time
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tests.long.operators import RING, TENANTS, VNODES
from tests.long.operators.ledger import Ledger
from tests.long.operators.machines import Node, Service, Worker
from tests.long.operators.stores import RING_BACKUP, ROOT, Bucket, Folder
from tests.support.buckets.endpoints import without_aws
from tests.support.buckets.servers import running_moto
from tests.support.programs import environment, python
from tests.support.waiting import WAIT_SECONDS, wait_until

ONE = "one"
THREE = "three"
SHAPES = (ONE, THREE)
ROLLED_BACK = "rolled back"
"""Not a mishap, but it explains the files that are set aside."""
_NEEDS_SHELL = re.compile(r"[&;|*$]|^(?!uring )")


class Result(NamedTuple):
    code: int
    stdout: str
    text: str
    """Both streams."""


class Snapshot(NamedTuple):
    time: float
    copies: dict
    """The copy of each store, by its machine's name and its kind."""
    ring_backup: object
    """Where the workers' backup was at that time."""
    backups_begun: int


class Site(ExitStack):
    def __init__(self, directory, shape, product, has_bucket=False):
        super().__init__()
        self.directory = directory
        self.shape = shape
        self.product = product
        """The one that the operator's commands and new machines have."""
        self.story = []
        self.mishaps = []
        """The mishaps that the operator has not dealt with yet."""
        self.past_mishaps = []
        """All mishaps of the current step."""
        self.exits = []
        self.killed = set()
        """The machines that a mishap of the current step has killed."""
        self.has_moved_vnodes = False
        """Whether any may have got another owner in the current step."""
        self.has_new_home = False
        """Whether a machine was lost in the current step."""
        self.has_swapped_backup = False
        """Whether the ring's backup was ever exchanged or copied under a running worker."""
        self.snapshots = []
        self.clones = []
        self.backups_begun = 1
        """How often the ring's backup has begun empty, each time with another ID."""
        self.ledger = Ledger(self)
        self._numbers = count(1)
        self._began = time.monotonic()
        self._endpoint = self.enter_context(running_moto(directory)) if has_bucket else None
        self._bucket = self._endpoint.create_bucket() if has_bucket else None
        self.backup_interval = 2 if has_bucket else 1  # its server is slow
        self.ring_backup = self.new_ring_backup()
        """Where the operator believes the backup to be."""
        if shape == ONE:
            self.workers = [Service(self, "a")]
            self.nodes = list(self.workers)
        else:
            self.workers = [Worker(self, name) for name in "abc"]
            self.nodes = [Node(self, number) for number in (1, 2, 3)]
        self.callback(self._kill_all)

    @property
    def machines(self):
        return list(dict.fromkeys([*self.nodes, *self.workers]))

    @property
    def has_had_mishap(self):
        return any(each.action != ROLLED_BACK for each in self.past_mishaps)

    def begin_step(self):
        self.mishaps.clear()
        self.exits.clear()
        self.killed.clear()
        self.has_moved_vnodes = False
        self.has_new_home = False
        self.ledger.begin_step()

    def tell(self, text):
        line = text.replace(f"{self.directory}/", "")
        self.story.append(f"{time.monotonic() - self._began:6.1f}  {line}")
        with (self.directory / "story.txt").open("a") as file:
            print(self.story[-1], file=file)

    def open(self):
        if self.shape == THREE:
            for node in self.nodes:
                node.start()
        create = f"uring ring size {VNODES} --ring {RING}"
        prefix = "uring up -- " if self.shape == ONE else ""
        wait_until(lambda: not self.run(prefix + create).code, "the ring", interval=0.3)
        for worker in self.workers:
            worker.start()
        self.enter_context(self.ledger.steady_writes())

    def _kill_all(self):
        for machine in (*self.machines, *self.clones):
            machine.kill()

    def replace(self, machine, successor):
        for machines in self.nodes, self.workers:
            machines[:] = [successor if each is machine else each for each in machines]

    # -- places ------------------------------------------------------------------------------------

    def new_path(self, kind):
        return self.directory / kind / str(next(self._numbers))

    def new_disk(self, name):
        path = self.directory / "machines" / f"{name}.{next(self._numbers)}"
        path.mkdir(parents=True)
        return path

    def new_node_backup(self):
        folder = Folder(self.new_path("node-backups"))
        folder.create()
        return folder

    def new_ring_backup(self):
        if self._bucket:
            return Bucket(f"s3://{self._bucket}/{next(self._numbers)}", self._endpoint)
        folder = Folder(self.new_path("ring-backups"))
        folder.create()
        return folder

    def take_snapshot(self):
        """Copy all stores at one moment, as a provider does."""
        copies = {}
        if self._bucket:
            self.ring_backup.read()  # or the machines would be paused for longer than their leases
        with self._frozen():
            moment = time.time()
            self.ring_backup.copy_to(shared := self.new_path("snapshots"))
            for machine in self.machines:
                for kind, store in machine.stores.items():
                    is_shared = kind == RING_BACKUP
                    copies[machine.name, kind] = shared if is_shared else self.new_path("snapshots")
                    if not is_shared:
                        store.copy_to(copies[machine.name, kind])
        return Snapshot(moment, copies, self.ring_backup, self.backups_begun)

    def tenants_in(self, vnodes):
        """Return the tenants of the vnodes that a command has named, as in "0-1,4"."""
        ranges = [[int(it) for it in each.split("-")] for each in re.findall(r"[\d-]+", vnodes)]
        folders = self._tenant_folders(*(name for name, _ in self.snapshots[0].copies), age=0)
        return {
            it.name for it in folders if any(a[0] <= int(it.parent.name) <= a[-1] for a in ranges)
        }

    def tenants_of(self, machines):
        """Return the tenants that these machines had before this step, and may have got in it."""
        if self.has_moved_vnodes:
            return set(TENANTS)
        return {it.name for it in self._tenant_folders(*(each.name for each in machines), age=-1)}

    def _tenant_folders(self, *names, age):
        roots = filter(None, (self.snapshots[age].copies.get((it, ROOT)) for it in set(names)))
        return [folder for root in roots for folder in root.glob("[0-9]*/t*")]

    @contextmanager
    def _frozen(self):
        try:
            for machine in self.machines:
                machine.signal_all(signal.SIGSTOP)
            yield
        finally:
            for machine in self.machines:
                machine.signal_all(signal.SIGCONT)

    # -- commands ----------------------------------------------------------------------------------

    def variables(self, product):
        variables = without_aws(environment(self.directory))
        variables |= product.variables(variables["PATH"])
        if self.shape == THREE:
            variables["URING_ENDPOINTS"] = ",".join(each.address for each in self.nodes)
        variables.pop("URING_UP_DIR")  # each machine has a home
        return variables | (self._endpoint.variables() if self._endpoint else {})

    def run(self, command, machine=None, seconds=8, as_text=False):
        """Run a line in the operator's shell.  With ``uring up``, that is on the only machine."""
        variables = self.variables(self.product) | {"URING_TIMEOUT": str(seconds)}
        home = self.directory
        if self.shape == ONE:
            machine = machine or self.nodes[0]
            variables |= machine.node_variables()
            home = machine.folder
        command = re.sub(r"\buring (?=ring )", "uring --text ", command) if as_text else command
        words = ["sh", "-c", command]
        if not _NEEDS_SHELL.search(command):  # a fork is much quicker
            words = python("-m", *shlex.split(command, comments=True))
        done = subprocess.run(
            words,
            env={"HOME": str(home), **variables},
            cwd=home,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
        return Result(done.returncode, done.stdout, done.stdout + done.stderr)

    def places_with(self, text):
        """Return whether any file but the logs has this text."""
        folders = [each for each in Path(self.directory).iterdir() if each.is_dir()]
        if self._bucket:
            self.ring_backup.copy_to(copy := self.new_path("searched"))
            folders.append(copy)
        wanted = [each for each in folders if each.name != "snapshots"]
        return not subprocess.run(["grep", "-rqF", text, *wanted]).returncode

"""The machines of a site.  Each runs one program, which a supervisor restarts."""

import json
import os
import signal
import time
from contextlib import suppress
from copy import copy
from pathlib import Path

from contrib.cluster import free_ports
from tests.long.operators.stores import DATA, DIRECTORY, NODE_BACKUP, RING_BACKUP, ROOT, Folder
from tests.support.programs import Program, python

STOP_SECONDS = 40


def descendants(pid):
    """Return a process and all that it has started, whatever their sessions."""
    found = [pid]
    for each in found:
        for task in Path(f"/proc/{each}/task").glob("*/children"):
            with suppress(OSError):
                found += map(int, task.read_text().split())
    return found


class Machine:
    """``stores`` has the places in its settings, and ``disks`` names those on the machine."""

    disks = ()

    def __init__(self, site, name):
        self.site = site
        self.name = name
        self.title = name
        self.product = site.product
        self.folder = site.new_disk(name)
        (self.port,) = free_ports(1)
        self.stores = {}
        self.program = None
        self.is_supervised = False
        self.started_at = 0
        self.exits = 0
        """How often it has exited by itself since an operator has started it."""
        self._output_from = 0

    def __str__(self):
        return self.title

    @property
    def is_running(self):
        return self.program is not None and not self.program.has_exited

    @property
    def output(self):
        """The program's output since its last start."""
        return self.program.log.read_bytes()[self._output_from :].decode(errors="replace")

    def variables(self):
        return self.site.variables(self.product) | {"HOME": str(self.folder / "home")}

    def start(self):
        self.kill()
        self.exits = 0
        self.restart()

    def restart(self):
        log = self.site.directory / f"{self.folder.name}.log"
        self._output_from = log.stat().st_size if log.exists() else 0
        (self.folder / "home").mkdir(exist_ok=True)
        options = {"env": self.variables(), "cwd": self.folder / "home", "start_new_session": True}
        self.program = Program(self.command(), log, **options)
        self.program.start()
        self.is_supervised = True
        self.started_at = time.time()

    def stop(self):
        if self.is_running:
            self.program.process.terminate()
            self.program.process.wait(STOP_SECONDS)
        self.kill()

    def kill(self):
        self.is_supervised = False
        if self.is_running:
            self.signal_all(signal.SIGKILL)
        if self.program is not None:
            self.program.kill()

    def signal_all(self, number):
        for pid in descendants(self.program.pid) if self.is_running else ():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def twin(self, title):
        """Return a machine with the same settings, and with empty disks."""
        twin = copy(self)
        Machine.__init__(twin, self.site, self.name)
        twin.title = title
        twin.product = self.product
        twin.stores = self.stores | {it: twin.own_folder(it) for it in self.disks}
        return twin

    def own_folder(self, store):
        names = {DATA: "uring/node", ROOT: "vnodes", DIRECTORY: "ring"}
        return Folder(self.folder / names[store])


class Node(Machine):
    disks = (DATA,)

    def __init__(self, site, number):
        super().__init__(site, f"node-{number}")
        self.number = number
        self.members = None
        """The nodes in its options, unless they are the site's."""
        self.stores = {DATA: self.own_folder(DATA), NODE_BACKUP: site.new_node_backup()}

    @property
    def address(self):
        return f"127.0.0.1:{self.port}"

    def command(self):
        """These are the options that ``uring init`` writes, without TLS and tokens."""
        members = ",".join(
            f"{each.number}={each.address}" for each in self.members or self.site.nodes
        )
        return python(
            *("-m", "twisted", "uring", f"--id={self.number}", f"--endpoint={self.address}"),
            f"--initial-cluster={members}",
            "--initial-wait-for-all",
            f"--data-dir={self.stores[DATA]}",
            f"--backup-dir={self.stores[NODE_BACKUP]}",
            *("--backup-interval-s=1", "--backup-keep=8", "--journal-mb=16"),
        )


class Worker(Machine):
    disks = (ROOT, DIRECTORY)

    def __init__(self, site, name):
        super().__init__(site, name)
        self.stores = {it: self.own_folder(it) for it in self.disks}
        self.stores[RING_BACKUP] = site.ring_backup

    @property
    def url(self):
        return f"http://127.0.0.1:{self.port}"

    def variables(self):
        places = {"root": ROOT, "directory": DIRECTORY, "backup": RING_BACKUP}
        settings = {name: str(self.stores[store]) for name, store in places.items()}
        settings |= {"worker": self.name, "interval": self.site.backup_interval}
        return super().variables() | {"SERVICE": json.dumps(settings)}

    def command(self):
        options = "--no-access-log", "--log-level=warning", "--timeout-graceful-shutdown=3"
        application = "tests.long.operators.service:app"
        return python("-m", "uvicorn", application, f"--port={self.port}", *options)


class Service(Worker):
    """A worker under ``uring up``, with a node of its own."""

    disks = (DATA, ROOT, DIRECTORY)
    number = 1

    def __init__(self, site, name):
        super().__init__(site, name)
        self.stores[NODE_BACKUP] = site.new_node_backup()

    def node_variables(self):
        return {
            "URING_NODE_DIR": str(self.stores[DATA].path.parent),
            "URING_BACKUP_DIR": str(self.stores[NODE_BACKUP]),
            "URING_BACKUP_INTERVAL_S": "1",
            "URING_BACKUP_KEEP": "8",
            "URING_JOURNAL_MB": "16",
            "HOME": str(self.folder / "home"),
        }

    def variables(self):
        return super().variables() | self.node_variables()

    def command(self):
        return python("-m", "uring", "up", "--", *super().command())

"""The old and new workers of one ring, and what they have written."""

import json
import subprocess
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from itertools import count

from tests.long.runner import none_of
from tests.long.upgrade.checks import Notes
from tests.long.upgrade.named_ring import RING, VNODES, program
from tests.long.upgrade.programs import CURRENT
from tests.support.programs import Program, environment_for
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Client

STEP_WRITES = 10
"""The writes that each worker must complete after each step."""


class Site(ExitStack):
    """The age of a program is "old" for the release, and "new" for this checkout."""

    def __init__(self, directory, old_python):
        super().__init__()
        self.directory = directory
        self.pythons = {"old": old_python, "new": CURRENT}
        self.workers = {}
        """The running processes, by name."""
        self.notes = {}
        self._visitors = count(1)
        self._down_since = {}
        """When the owner of each vnode was stopped, until the ring has settled again."""
        self._outages = []

    def create_ring(self, endpoints):
        self.endpoints = endpoints
        self.client = self.enter_context(Client(endpoints, timeout=WAIT_SECONDS))
        self.ring = self.client.ring(RING)
        self.ring.create(VNODES)

    # -- programs ----------------------------------------------------------------------------------

    def _command(self, age, action, *arguments):
        return [self.pythons[age], "-P", program.__file__, action, self.endpoints, RING, *arguments]

    def _run(self, age, *arguments):
        return subprocess.run(
            self._command(age, *arguments),
            env=environment_for(self.pythons[age]),
            input="",
            capture_output=True,
            text=True,
            check=False,
            timeout=WAIT_SECONDS,
        )

    def start(self, name, age):
        """Start a worker, and return the vnodes that it serves when it has joined."""
        path = self.directory / f"{name}.notes"
        path.touch()
        notes = self.notes.setdefault(name, Notes(name, path))
        joins = len(notes.read().of["joined"])
        self.workers[name] = self.enter_context(
            Program(
                self._command(age, "work", self.disk(name), age),
                self.directory / f"{name}.log",
                env=environment_for(self.pythons[age]),
                stdin=subprocess.PIPE,
            )
        )
        self.wait_until(lambda: len(notes.read().of["joined"]) > joins, f"the join of {name}")
        return notes.of["joined"][-1][0]

    def stop(self, name, *, leaves=False):
        if not leaves:
            self._down_since |= dict.fromkeys(self.vnodes_of(name), time.time())
        process = self.workers.pop(name).process
        process.communicate(b"leave" if leaves else b"", WAIT_SECONDS)
        if process.returncode:
            raise AssertionError(f"{name} has exited with {process.returncode}")

    def restart(self, name, age):
        """Return the check that the worker still serves its vnodes."""
        owned = self.vnodes_of(name)
        self.stop(name)
        served = self.start(name, age)
        self.settle()
        return f"{name} serves its {len(owned)} vnodes with the {age} code", served == owned

    def look_up(self, age):
        """Return what a client finds out about the ring, or its error."""
        done = self._run(age, "look-up")
        return done.stderr if done.returncode else json.loads(done.stdout)

    @contextmanager
    def visitor(self, age):
        """Let a worker take vnodes from all others during the block, and then give them back."""
        name = f"visitor-{next(self._visitors)}"
        self.start(name, age)
        yield
        self.settle()
        self.stop(name, leaves=True)
        self.settle()

    # -- waiting -----------------------------------------------------------------------------------

    def wait_until(self, condition, what):
        def checked():
            if exited := [name for name, each in self.workers.items() if each.has_exited]:
                raise AssertionError(f"{', '.join(exited)} has exited before {what}")
            return condition()

        wait_until(checked, what, interval=0.1)

    def settle(self):
        """Wait until nothing moves, and every worker has written since."""
        self.wait_until(lambda: self.ring.wait(1), "the end of the moves")
        writers = [self.notes[name].read() for name in self.workers]
        goals = {notes: len(notes.of["stored"]) + STEP_WRITES for notes in writers}
        self.wait_until(
            lambda: all(len(notes.read().of["stored"]) >= goal for notes, goal in goals.items()),
            "the writes of all workers",
        )
        self._outages += [(vnode, since, time.time()) for vnode, since in self._down_since.items()]
        self._down_since = {}

    # -- results -----------------------------------------------------------------------------------

    def owners(self):
        return [self.ring.owner(vnode=number).name for number in range(VNODES)]

    def vnodes_of(self, name):
        return [number for number, owner in enumerate(self.owners()) if owner == name]

    def disk(self, name):
        return self.directory / name

    def values(self, name, vnode):
        path = program.Files(self.disk(name), None, None).path(vnode)
        return set(path.read_text().split()) if path.exists() else set()

    def noted(self, kind):
        return [tuple(it) for notes in self.notes.values() for it in notes.read().of[kind]]

    def moves(self):
        """Count the transfers by the ages of their sender and receiver."""
        return Counter(self.noted("moved"))

    def check_writes(self, writes):
        """Return the check that the owners have all of these acknowledged writes."""
        stored = [self.values(owner, vnode) for vnode, owner in enumerate(self.owners())]
        lost = [
            f"{value} in vnode {vnode}" for vnode, value in writes if value not in stored[vnode]
        ]
        return none_of(f"lost writes, of {len(writes)}", lost)

    def check_blocks(self):
        """Return the check that blocks have failed only while their vnode's owner was restarted."""
        failed = [
            f"vnode {vnode}: {error}"
            for vnode, at, error in self.noted("failed")
            if not any(it == vnode and since <= at <= end for it, since, end in self._outages)
        ]
        return none_of("failed blocks", failed)

    def check_copies(self):
        """Return the check that no worker, not even one that has left, has another one's vnode."""
        owners = list(enumerate(self.owners()))
        extra = [
            f"vnode {vnode} at {name}"
            for name in self.notes
            for vnode, owner in owners
            if name != owner and self.values(name, vnode)
        ]
        return none_of("extra copies", extra)

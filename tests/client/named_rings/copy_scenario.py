"""Scripted tests that restore, replace and inspect the disks of ring workers."""

import json
import re

from twisted.internet.defer import Deferred

from tests.client.named_rings.scenario import SIZE, Scenario
from uring.client.named_rings import state_file
from uring.client.named_rings.copies import Reconciler
from uring.errors import Conflict


class CopyScenario(Scenario):
    """The tests enter their workers themselves, and put data on the disks directly."""

    def enter(self, machine, **options):
        worker = self.result(self.joining(machine, **options).__aenter__())
        machine.process.worker = worker
        return worker

    def store_format_1(self):
        """Keep rings and directories in format 1, until ``restore()`` is called on the result."""
        return self.patch(self.world, "stores_format_1", True)

    def exit(self, machine):
        self.result(machine.process.worker.__aexit__(None, None, None))
        machine.process.crash(loses_power=False)

    def fill(self, machine, write):
        for vnode in machine.vnodes:
            machine.disk.data[vnode] += (write,)
            machine.disk.sync(vnode)

    def stored(self, machine):
        return {vnode: data for vnode, data in machine.disk.data.items() if data}

    def back_up(self, machine):
        return self.world.copy_disk(machine.disk, machine.host)

    def restore(self, machine, backup):
        machine.install(self.world.copy_disk(backup, machine.host))

    def refusal(self, machine, **options):
        return str(self.assertRaises(Conflict, self.enter, machine, **options))

    def accept_refused(self, machine):
        command = re.search(r"uring ring accept --ring \S+ (\S+) (\S+)", self.refusal(machine))
        self.result(self.ring.accept(*command.groups()))

    def directory(self, machine):
        return json.loads(machine.disk.volume.names[f"{machine.directory}/{state_file.NAME}"].data)

    def hand_over_until_received(self, sender, receiver):
        """Kill a new worker after the sender has dropped its copies.  Return the received ones."""
        never_serves = self.patch(Reconciler, "_serve", lambda *_: Deferred())
        self.enter(receiver, parallel=SIZE)
        self.until(lambda: len(self.stored(sender)) == SIZE // 2)
        self.run_for(0.5)
        receiver.process.crash(loses_power=False)
        never_serves.restore()
        self.assertEqual(len(self.stored(receiver)), SIZE // 2)
        return self.stored(receiver)

    def start_rivals(self):
        """Let "a" return with its data to a ring that "b" has served since it was created again."""
        self.enter(self.a)
        self.fill(self.a, 1)
        self.exit(self.a)
        self.replace_cluster()
        self.result(self.ring.create(SIZE))
        self.enter(self.b)
        self.fill(self.b, 2)
        self.enter(self.a)

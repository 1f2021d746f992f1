"""Records what the state machine of commit ef72481 makes of random commands.

Run it with a Python in which that commit is installed:

    OLD/bin/python tests/raft_node/format1/record_histories.py FILE [SEEDS]

FILE gets a list of histories, in MessagePack and compressed with xz.  A history is a list of steps,
and a step is a list of log entries with all records of the state after them.  Many of the commands
are refused, because the conversion must refuse the same ones.
"""

import lzma
import random
import sys
from pathlib import Path

import msgspec
from uring.machines import commands as c
from uring.machines import leases, tokens
from uring.machines.base import MemoryState
from uring.machines.proposal import Proposal, encode
from uring.machines.ring import commands as r
from uring.machines.ring import handoffs, members, pages, record
from uring.machines.table import Machines

STEPS, ENTRIES = 6, 40
NAMES = [f"n{number}" for number in range(6)]
TOKEN_IDS = [f"{number:016x}" for number in range(4)]


class History:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.state = MemoryState()
        self.sequence = 0
        strategy = "continuous" if seed % 4 == 0 else "minimal"
        self.set_size = c.SetSize(self.pick([3, 8, 16, 30, 70]), strategy, 1 + seed % 3)

    def steps(self):
        for _ in range(STEPS):
            entries = [self.entry() for _ in range(ENTRIES)]
            yield entries, list(self.state.iterate(b""))

    def entry(self):
        self.sequence += self.pick([1] * 12 + [0, 2])  # batches may be repeated, or lost
        kinds = [self.write, self.once, self.lease, self.token, self.change, *[self.handoff] * 3]
        commands = [self.pick(kinds)() for _ in range(self.pick([1, 1, 2]))]
        data = encode(Proposal(1, 1, self.sequence + 1, 0, commands))
        Machines().apply(self.state, 1, data)
        return data

    def key(self):
        return self.pick(["a", "b", "c/ü", "d"] * 8 + [""])

    def some_lease(self):
        return self.pick([each.id for each in leases.every(self.state, 0, 100)] + [999])

    def write(self):
        value, check = self.pick("xyz"), self.pick([None, "x", "y"])
        return self.pick(
            [
                c.Put(self.key(), value),
                c.Delete(self.key()),
                c.Cas(self.key(), check, value, self.pick([False, True])),
                c.Txn([self.compare() for _ in range(self.pick([0, 1, 2]))], *self.branches()),
            ]
        )

    def compare(self):
        target = self.pick(["revision", "created", "lease", "value"])
        number = self.pick([0, self.some_lease(), Machines().revision(self.state) - 5])
        operand = self.pick([b"x", b"y"] * 5 + [0]) if target == "value" else number
        return c.Compare(self.key(), target, self.pick(["=", "!=", "<", ">"]), operand)

    def branches(self):
        def op():
            put = c.PutOp(self.key(), self.pick([b"x", b"\xff"]), self.pick([0, self.some_lease()]))
            return self.pick([put, put, c.DeleteOp(self.key()), c.GetOp(self.key())])

        return [[op() for _ in range(self.pick([1, 2, 3]))] for _ in range(2)]

    def once(self):
        return c.Once(f"request {self.random.randrange(30)}", self.write())

    def lease(self):
        lease = self.some_lease()
        grant = c.Grant(self.pick([5000, 5000, 10]))
        expire = c.Expire(lease, self.pick([0, 1]))
        return self.pick([grant, c.KeepAlive(lease), c.Revoke(lease), expire])

    def token(self):
        name, digest = self.pick(TOKEN_IDS), self.random.randbytes(32)
        by = self.pick([each.id for each in tokens.every(self.state)] + [""])
        role, prefixes = self.pick(["read", "write", "admin"]), self.pick([(), (), ("a", "b")])
        add = c.AddToken(name, digest, role, prefixes, "name", by)
        return self.pick([add, add, *[c.RemoveToken(name, by)] * 3, c.RecoverToken(name, digest)])

    def joining(self):
        return self.pick(NAMES), self.pick([1] * 8 + [2, 0]), self.pick([""] * 6 + ["x", "y"])

    def change(self):
        if record.load(self.state) is None:
            return self.pick([self.set_size, self.set_size, c.SetSize(2, "minimal", 3)])
        name, weight, zone = self.joining()
        join = r.JoinRing(name, self.pick("iiij"), f"{name}:1", 5000, weight, zone)
        others = [c.AddNode(name, weight, zone), c.RemoveNode(name), self.set_size]
        return self.pick([join, join, join, self.plan(), self.plan(), *others])

    def plan(self):
        def some(make):
            return tuple(make() for _ in range(self.pick([0, 0, 0, 1, 1, 2])))

        wish = r.Wish(
            some(lambda: r.Joining(*self.joining())),
            some(lambda: self.pick(NAMES)),
            some(lambda: self.joining()[:2]),
            some(lambda: self.joining()[::2]),
        )
        plan = Machines().query(self.state, r.GetPlan(wish))
        digest = plan.digest if isinstance(plan, r.Plan) and self.random.random() < 0.9 else "00"
        return r.CommitPlan(
            record.load(self.state).revision - self.pick([0] * 9 + [1]), wish, digest
        )

    def handoff(self):
        ring = record.load(self.state)
        pending = {} if ring is None else pages.elsewhere(self.state, ring)
        if not pending:
            return self.change()
        begun = [each.vnode for each in handoffs.transfers(self.state)]
        vnode = self.pick(self.pick([begun or [0], list(pending)]))
        owner = ring.slotted(pending.get(vnode, -1))
        lease = members.member(self.state, owner.name).lease if owner else self.some_lease()
        lease = self.pick([lease] * 9 + [self.some_lease()])
        transfer = handoffs.transfer(self.state, vnode)
        began = self.pick([transfer.began if transfer else 0] * 9 + [1])
        return self.pick(
            [
                *[r.BeginHandoff(vnode, lease)] * 5,
                *[r.FinishHandoff(vnode, lease, began)] * 4,
                r.CancelHandoff(vnode, lease, began),
                r.AbandonNode(owner.name if owner else self.pick(NAMES)),
                r.LimitHandoffs(self.pick([0, 1, 2, 4]), self.pick([1, 3, 64])),
            ]
        )


def main(path, seeds="24"):
    histories = [list(History(seed).steps()) for seed in range(int(seeds))]
    Path(path).write_bytes(lzma.compress(msgspec.msgpack.encode(histories)))


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Bugs that must be found, and runs that must not differ."""

import builtins
import dis
import gc
import os
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import uring
from tests.long.sim import __main__ as sim_command
from tests.long.sim.__main__ import command, main, shrink
from tests.long.sim.bugs import BUGS, LAYER_BUGS, find, planted
from tests.long.sim.faults import RATES
from tests.long.sim.runs import simulate
from tests.long.sim.world import Options
from tests.selection import slow
from uring.raft_node.engine import NodeEngine

QUICK_BUGS = {
    "acknowledged before the sync": 0,
    "two votes in a term": 7,
    "applied twice": 16,
    "a lease is renewed after its end was proposed": 6,
    "a late put is applied again": 47,
}
"""Planted bugs, and the first seeds to try: those before them do not find the bug."""
ROOT = Path(uring.__file__).parent.parent.parent


class RunTests(SynchronousTestCase):
    @slow
    def test_exception_names_no_seed(self) -> None:
        """An exception out of a node's door fails its seed, and not the whole run of seeds."""

        def fail(*arguments: object) -> None:
            raise KeyError("lost")

        self.patch(NodeEngine, "query", fail)
        # In some other seeds, a request handler gets the exception first, and answers with a 500.
        self.assertIn("KeyError: 'lost'", simulate(3).problem)

    @slow
    def test_same_in_another_process(self) -> None:
        """A seed does the same, step by step, whatever hashes strings have in a process."""
        program = (
            "import hashlib; from tests.long.sim.runs import Options, simulate; "
            "o = simulate(3, Options(trace=True)); "
            "print(o.steps, hashlib.sha256('\\n'.join(o.trace).encode()).hexdigest())"
        )
        said = set()
        for hash_seed in ("1", "2"):
            environment = {
                **os.environ,
                "PYTHONHASHSEED": hash_seed,
                "PYTHONPATH": os.pathsep.join(filter(None, sys.path)),
            }
            run = subprocess.run(
                [sys.executable, "-c", program],
                env=environment,
                cwd=ROOT,
                capture_output=True,
                text=True,
                check=True,
            )
            said.add(run.stdout)
        self.assertEqual(len(said), 1, said)


class BugTests(SynchronousTestCase):
    def tearDown(self) -> None:
        """Ignore errors of coroutines that are discarded with a world that a bug has ended."""
        gc.collect()
        self.flushLoggedErrors(RuntimeError)

    def test_enough_bugs(self) -> None:
        """There are at least 24 bugs to plant."""
        self.assertGreaterEqual(len(LAYER_BUGS["nodes"]), 24)

    @slow
    def test_no_bug_is_found_only_because_it_uses_an_outdated_name(self) -> None:
        for name, edits in BUGS.items():
            for function, code in (edit.compiled() for edit in edits):
                steps = dis.get_instructions(code)
                used = {step.argval for step in steps if step.opname == "LOAD_GLOBAL"}
                self.assertEqual(used - {*function.__globals__, *vars(builtins)}, set(), name)

    @slow
    def test_each_bug_can_be_planted_and_leaves_no_trace(self) -> None:
        for name, edits in BUGS.items():
            before = [edit.target().__code__ for edit in edits]
            with planted(name):
                self.assertNotEqual([edit.target().__code__ for edit in edits], before, name)
            self.assertEqual([edit.target().__code__ for edit in edits], before, name)

    @slow
    def test_quick_bugs(self) -> None:
        """Some planted bugs are found within a few seeds, which pass without the bug."""
        for name, first in QUICK_BUGS.items():
            self.assertIsNotNone(find(name, Options(), range(first, first + 60)), name)


class CommandTests(SynchronousTestCase):
    def test_unknown_fault(self) -> None:
        """A kind of fault that does not exist is refused, not ignored."""
        self.patch(sys, "stderr", open(os.devnull, "w"))  # noqa: SIM115
        self.addCleanup(sys.stderr.close)
        self.assertEqual(main(["--seed", "1", "--without", "locusts"]), 2)

    def test_command(self) -> None:
        """The command printed for a failing seed says all that it was run with."""
        options = Options(nodes=3, without=frozenset({"kill"}), amount=0.5)
        self.assertEqual(
            command(7, options),
            "python -m tests.long.sim --seed 7 --trace --nodes 3 --without 'kill' --amount 0.5",
        )

    @slow
    def test_shrink(self) -> None:
        """A shrunk seed still fails, with fewer kinds of faults."""
        # Each kind costs a run, and those of the other layers make no difference.
        self.patch(sim_command, "KINDS", tuple(RATES))
        name = "acknowledged before the sync"
        options = Options(nodes=3, seconds=4.0)
        found = find(name, options, range(60))
        assert found is not None
        with planted(name):
            smaller = shrink(found[1].seed, options)
            self.assertNotEqual(simulate(found[1].seed, smaller).problem, "")
        self.assertGreater(len(smaller.without), 5)

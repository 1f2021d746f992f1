"""Short runs with real processes: the tool itself works, and says what it could not do."""

import os
import re
import sys
from pathlib import Path

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import TestCase

from contrib import SOURCE
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS

ROOT = Path(__file__).parents[3]


@slow
class RunTests(TestCase):
    """Each is a run of some seconds; what is asserted does not depend on their number."""

    timeout = TEST_SECONDS

    async def run_faults(self, *words: str) -> tuple[str, int]:
        directory = Path(self.mktemp()).absolute()
        paths = [str(SOURCE), str(ROOT)]
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}
        arguments = ["-m", "tests.long.faults", *words, "--directory", str(directory)]
        out, err, code = await getProcessOutputAndValue(
            sys.executable, arguments, env=environment, path=str(ROOT)
        )
        self.assertFalse(err, (out + err).decode())
        return out.decode(), code

    def passed(self, output: str, code: int) -> None:
        self.assertEqual(code, 0, output)
        self.assertIn("violations: 0", output)
        self.assertIn("3 equal digests", output)
        compared = re.search(r"compared on all nodes at the end: (\d+)", output)
        self.assertTrue(compared and int(compared[1]), output)

    async def test_processes_on_loopback(self) -> None:
        """Without a sandbox processes are killed and frozen; what is not possible is said aloud."""
        output, code = await self.run_faults(
            "--plain", "--minutes=0.1", "--seed=4", "--nodes=3", "--only=kill,pause,partition"
        )
        self.passed(output, code)
        self.assertIn("SKIPPED partition: ", output)
        self.assertRegex(output, r"(kill|pause) +\d+ ")

    async def test_sandbox(self) -> None:
        """With a sandbox there are partitions and power cuts as well."""
        output, code = await self.run_faults(
            "--minutes=0.1", "--seed=5", "--nodes=3", "--only=partition,power"
        )
        if "SKIPPED power" in output:
            self.skipTest("no namespaces, or no loop devices")
        self.passed(output, code)
        self.assertRegex(output, r"power +\d+ ")
        if "SKIPPED partition" not in output:
            self.assertRegex(output, r"partition +\d+ ")

    async def test_blackout(self) -> None:
        """No acknowledged write is lost when all nodes lose power at the same time."""
        # With this seed, the first cut loses everything that was not synced.
        output, code = await self.run_faults(
            "--rapid", "--minutes=0.01", "--seed=4", "--nodes=3", "--only=blackout"
        )
        if "SKIPPED blackout" in output:
            self.skipTest("no namespaces, or no loop devices")
        self.passed(output, code)
        self.assertRegex(output, r"blackout +[1-9]")

    async def test_fault_that_does_not_exist(self) -> None:
        """An unknown kind is refused, and the known ones are named."""
        directory = Path(self.mktemp()).absolute()
        arguments = ["-m", "tests.long.faults", "--only=earthquake", "--directory", str(directory)]
        environment = {**os.environ, "PYTHONPATH": f"{ROOT / 'src'}{os.pathsep}{ROOT}"}
        _, err, code = await getProcessOutputAndValue(
            sys.executable, arguments, env=environment, path=str(ROOT)
        )
        self.assertEqual(code, 2)
        self.assertIn(b"earthquake", err)
        self.assertIn(b"partition", err)

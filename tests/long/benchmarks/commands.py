"""The benchmark as a command, with real nodes."""

import os
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SkipTest, TestCase

from bench.routing.servers import find_nginx
from contrib import ROOT, SOURCE
from tests.support.postgres import find_programs
from tests.support.programs import find
from tests.support.waiting import TEST_SECONDS

FORKING = ("-m", "tests.runner.forking")


class RunTests(TestCase):
    timeout = TEST_SECONDS

    async def bench(self, *words: str) -> tuple[str, str, int]:
        """Return the standard output, the messages and the exit code."""
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        output, errors, code = await getProcessOutputAndValue(
            sys.executable,
            [*FORKING, "bench", "--no-etcd", "--directory", str(directory), *words],
            env={**os.environ, "PYTHONPATH": f"{SOURCE}{os.pathsep}{ROOT}"},
            path=str(ROOT),
        )
        self.assertEqual(list(directory.iterdir()), [])
        return output.decode(), errors.decode(), code

    async def test_run(self) -> None:
        """Puts, reads, a restart and the loss of the leader are measured, and no data is left."""
        workloads = ("put-1024", "put-4k", "get-64", "http-put-64", "restart", "failover")
        output, errors, code = await self.bench(
            *workloads, "disk-4k", "--rounds=1", "--seconds=0.2", "--keys=500"
        )
        self.assertEqual(code, 0, errors)
        for workload in workloads:
            self.assertRegex(output, rf"\| {workload} \| [0-9.,]+ \|\n")

    async def test_another_interpreter_and_a_baseline_with_other_modules_are_compared(self) -> None:
        baseline = Path(self.mktemp()).absolute()
        shutil.copytree(SOURCE, baseline / "src", ignore=shutil.ignore_patterns("local_cluster"))
        others = f"--baseline={baseline}", f"--python={sys.executable}"
        output, errors, code = await self.bench(
            "put-1", *others, "--rounds=1", "--seconds=0.2", "--keys=10"
        )
        self.assertEqual(code, 0, errors)
        self.assertRegex(output, r"\| put-1( \| [0-9.,]+){3} \|")
        self.assertIn("| uring / other Python |", output)
        self.assertRegex(output, r"other Python: Python 3\S+ \(sysconfig: .*PGO, .*LTO\)")

    async def test_clients(self) -> None:
        """Each class of the client is measured, with tasks and with several processes."""
        workloads = ("client-get-1", "client-put-64", "client-lock-8", "client-start")
        output, errors, code = await self.bench(
            *workloads, "--no-zookeeper", "--rounds=1", "--seconds=0.2"
        )
        self.assertEqual(code, 0, errors)
        self.assertIn("| asyncio | sync | twisted |", output)
        for workload in workloads:
            self.assertRegex(output, rf"\| {workload}( \| [0-9.,]+){{3}} \|")

    async def test_timers(self) -> None:
        """Each workload of timers is measured, also with APScheduler if it is installed."""
        has_peer = find_spec("apscheduler") and find_programs()
        workloads = ("timers-steady", "timers-burst", "timers-idle")
        peer = () if has_peer else ("--no-apscheduler",)
        output, errors, code = await self.bench(
            *workloads, "timers-count", *peer, "--rounds=1", "--seconds=0.1", "--keys=500"
        )
        self.assertEqual(code, 0, errors)
        columns = 3 if has_peer else 1
        for workload in workloads:
            self.assertRegex(output, rf"\| {workload}( \| [0-9.,]+){{{columns}}} \|\n")

    async def test_timers_are_compared_with_job_queues(self) -> None:
        if not (find_spec("pgqueuer") and find_spec("procrastinate") and find_programs()):
            raise SkipTest("the extra bench or PostgreSQL is not installed")
        output, errors, code = await self.bench("timers-queue", "--rounds=1", "--keys=500")
        self.assertEqual(code, 0, errors)
        self.assertIn(
            "| uring / replicated pgqueuer | uring / replicated procrastinate "
            "| uring / pgqueuer | uring / procrastinate |",
            output,
        )
        self.assertRegex(output, r"\| timers-queue( \| [0-9.,]+){9} \|\n")
        self.assertIn("| one node / pgqueuer | one node / procrastinate |", output)
        self.assertNotIn("one node / replicated", output)

    async def test_jobs_are_compared_with_a_baseline(self) -> None:
        if not (find_spec("pgqueuer") and find_spec("psycopg") and find_programs()):
            raise SkipTest("the extra bench or PostgreSQL is not installed")
        baseline = Path(self.mktemp()).absolute()
        shutil.copytree(SOURCE, baseline / "src")
        sizes = ("--rounds=1", "--seconds=0.2", "--keys=4000")
        output, errors, code = await self.bench(
            "jobs", f"--baseline={baseline}", "--no-procrastinate", *sizes
        )
        self.assertEqual(code, 0, errors)
        self.assertIn("| uring / baseline | uring / replicated pgqueuer |", output)
        for workload in ("queue", "queue-50", "cpu", "full", "workers", "outbox"):
            self.assertRegex(output, rf"\| timers-{workload}( \| [0-9.,]+){{2}} \|")

    async def test_limits_for_each_tenant_are_measured(self) -> None:
        output, errors, code = await self.bench(
            "tenants", "--rounds=1", "--seconds=0.2", "--keys=1000"
        )
        self.assertEqual(code, 0, errors)
        for workload in (
            "backlog",
            "busy",
            "turns",
            "keys",
            "limited",
            "raised",
            "cancel",
            "cancel-key",
        ):
            self.assertRegex(output, rf"\| timers-{workload} \| [0-9.,]+ \|\n")
        self.assertIn("Writes while all jobs of a key block", output)
        for workload in ("shared", "newcomer", "quota"):
            self.assertRegex(output, rf"\| timers-{workload} \| [0-9.,]+ \|\n")

    async def test_a_rings_moves_are_measured(self) -> None:
        output, errors, code = await self.bench(
            "ring-move", "ring-memory", "--no-redis", "--no-valkey", "--rounds=1", "--keys=256"
        )
        self.assertEqual(code, 0, errors)
        for workload in ("move", "memory"):
            self.assertRegex(output, rf"\| ring-{workload}( \| [0-9.,]+){{3}} \|\n")

    async def test_a_backup_in_a_bucket_is_measured(self) -> None:
        find("weed")
        output, errors, code = await self.bench("ring-bucket", "--rounds=1", "--keys=100")
        self.assertEqual(code, 0, errors)
        for title in ("first round, in seconds", "and a stop", "an idle worker's round"):
            self.assertRegex(output, rf"{title}(.*\n){{4}}\| ring-bucket \| [0-9.,]+ \|")

    async def test_loading_from_a_bucket_is_compared_with_rclone(self) -> None:
        find("weed")
        find("rclone")
        output, errors, code = await self.bench("ring-bucket-load", "--rounds=1", "--keys=100")
        self.assertEqual(code, 0, errors)
        for command in ("restore", "recovery"):
            title = f"Time of a {command}, compared with rclone copy"
            self.assertRegex(output, rf"{title}(.*\n){{4}}\| ring-bucket-load \| [0-9.,]+ \|")

    async def test_routing_is_compared_with_uvicorn_and_nginx(self) -> None:
        if find_nginx() is None:
            raise SkipTest("nginx is not installed")
        output, errors, code = await self.bench("routing", "--rounds=1", "--seconds=0.2")
        self.assertEqual(code, 0, errors)
        self.assertIn("CPU time for a forwarded request, compared with one through nginx", output)
        self.assertRegex(output, r"\| routing-websocket \| [0-9.,]+ \|\n")

    async def test_a_routers_growth_is_measured(self) -> None:
        workloads = ("growth-forwarded", "growth-threads")
        output, errors, code = await self.bench(
            *workloads, "growth-memory", "--rounds=1", "--keys=50"
        )
        self.assertEqual(code, 0, errors)
        rows = "".join(rf"\| {workload} \| [0-9.,]+ \|\n" for workload in workloads)
        for event in ("a stop", "a lost lease", "a new key"):
            self.assertRegex(output, rf"{event} at ten times the size(.*\n){{4}}{rows}")
        self.assertRegex(output, r"File descriptors(.*\n){4}\| growth-memory \| (2\.[5-9]|3)")

    async def test_a_missing_valkey_is_explained(self) -> None:
        _, errors, code = await self.bench("ring-move", "--no-redis", "--valkey=./missing")
        self.assertEqual(code, 2)
        self.assertIn("or use --no-valkey", errors)

    async def test_second_snapshot(self) -> None:
        """A second round would fail after the first one has taken minutes."""
        _, errors, code = await self.bench("snapshot")
        self.assertEqual(code, 2)
        self.assertIn("needs --rounds 1", errors)

    async def test_unknown(self) -> None:
        """An unknown workload is refused, and the known ones are named."""
        _, errors, code = await self.bench("put-2")
        self.assertEqual(code, 2)
        self.assertIn("unknown: put-2. There are put-1, ", errors)

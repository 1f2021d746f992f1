"""Notifications for the service manager, and the files for it and for monitoring."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from itertools import accumulate
from pathlib import Path

from prometheus_client.exposition import generate_latest
from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock
from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SkipTest, SynchronousTestCase, TestCase

from contrib import SOURCE
from tests.support.fake_engine import FakeEngine
from uring.raft_node.peers.address import advertised
from uring.server.api.rest.metrics import JobCollector, make_registry
from uring.server.options import Options
from uring.server.security import secure
from uring.server.systemd import SystemdNotifier

DEPLOYMENT = SOURCE / "uring" / "server" / "deployment"


class SystemdNotifierTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.path = os.path.relpath(self.mktemp())
        self.channel = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.addCleanup(self.channel.close)
        # The path of a socket has at most 107 bytes.
        self.name = f"@uring-test-{os.getpid()}-{id(self)}"
        self.channel.bind("\0" + self.name[1:])
        self.channel.setblocking(False)
        self.clock = Clock()

    def told(self) -> list[str]:
        found = []
        while True:
            try:
                found.append(self.channel.recv(4096).decode())
            except BlockingIOError:
                return found

    def notifier(self, **environment: str) -> SystemdNotifier:
        environment = {"NOTIFY_SOCKET": self.name, **environment}
        return SystemdNotifier(self.clock, "serves at a:1", environment)

    def test_ready_and_stopping(self) -> None:
        """The manager is told when the node serves, and when it stops."""
        notifier = self.notifier()
        notifier.startService()
        notifier.stopService()
        self.assertEqual(self.told(), ["READY=1\nSTATUS=serves at a:1", "STOPPING=1"])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_watchdog(self) -> None:
        """Signs of life come twice as often as they are wanted, until it stops."""
        notifier = self.notifier(WATCHDOG_USEC="4000000")
        notifier.startService()
        self.told()
        self.clock.pump([1.0] * 4)
        self.assertEqual(self.told(), ["WATCHDOG=1"] * 2)
        notifier.stopService()
        self.told()
        self.clock.pump([1.0] * 4)
        self.assertEqual(self.told(), [])

    def test_nobody(self) -> None:
        """Without a manager, or with one that is gone or means another process, nothing happens."""
        SystemdNotifier(self.clock, "", {}).startService()
        SystemdNotifier(self.clock, "", {"NOTIFY_SOCKET": "/nonexistent"}).startService()
        other = self.notifier(WATCHDOG_USEC="4000000", WATCHDOG_PID="1")
        self.assertIsNone(other.period)
        self.assertIsNone(self.notifier(WATCHDOG_USEC="x").period)


class FileTests(TestCase):
    async def checked(self, *command: str) -> str:
        program = shutil.which(command[0])
        if program is None:
            raise SkipTest(f"{command[0]} is not installed")
        out, err, code = await getProcessOutputAndValue(program, command[1:], env=dict(os.environ))
        text = (out + err).decode()
        self.assertEqual(code, 0, text)
        return text

    def series(self) -> set[str]:
        text = generate_latest(make_registry(FakeEngine(), lambda: (0, 0), {})).decode()
        text += generate_latest(JobCollector([], [])).decode()
        text += re.sub(r"# TYPE (\w+) histogram", r"\1_sum\n\1_count", text)
        return set(re.findall(r"^(?:# TYPE )?([a-z_]+)", text, re.MULTILINE)) | {"up"}

    def used(self, text: str) -> set[str]:
        return set(re.findall(r"\b((?:uring|process)_[a-z_]+)", text))

    def test_rules_name_series_that_exist(self) -> None:
        """Alerts look at nothing that /metrics does not show."""
        text = (DEPLOYMENT / "prometheus" / "uring.rules.yml").read_text()
        expressions = "\n".join(re.findall(r"expr: (.*(?:\n {10}.*)*)", text))
        self.assertEqual(self.used(expressions) - self.series(), set())

    def test_panels_name_series_that_exist(self) -> None:
        """Nor do the panels of the Grafana dashboard."""
        board = json.loads((DEPLOYMENT / "grafana" / "uring.json").read_text())
        expressions = [target["expr"] for panel in board["panels"] for target in panel["targets"]]
        self.assertGreater(len(expressions), 10)
        self.assertEqual(self.used("\n".join(expressions)) - self.series(), set())

    async def test_promtool(self) -> None:
        """Prometheus accepts the rules, and what it scrapes."""
        rules = str(DEPLOYMENT / "prometheus" / "uring.rules.yml")
        self.assertIn("SUCCESS", await self.checked("promtool", "check", "rules", rules))

    async def test_alerts_without_any_node(self) -> None:
        """Alerts fire while all nodes of a cluster are down, and not before."""

        def case(size: int, *names: str) -> dict[str, object]:
            """Return a test of a cluster that runs for ten minutes."""
            series = {"up": "1x10 0x20", "uring_has_leader": "1x10 stale"}
            firing = 'group by (alertname) (ALERTS{alertstate="firing"})'
            expected = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in names]
            return {
                "interval": "1m",
                "input_series": [
                    {"series": f'{name}{{job="uring", instance="{node}"}}', "values": values}
                    for name, values in series.items()
                    for node in range(size)
                ],
                "promql_expr_test": [
                    {"expr": firing, "eval_time": "10m"},
                    {"expr": firing, "eval_time": "30m", "exp_samples": expected},
                ],
            }

        path = Path(self.mktemp())
        down = "UringNoLeader", "UringNodeDown"
        tests = [case(1, *down), case(3, *down, "UringQuorumAtRisk")]
        rules = str(DEPLOYMENT / "prometheus" / "uring.rules.yml")
        path.write_text(json.dumps({"rule_files": [rules], "tests": tests}))
        await self.checked("promtool", "test", "rules", str(path))

    async def test_old_and_foreign_backups_fire_alerts(self) -> None:
        def case(interval: int, last: str, foreign: int = 0, alert: str = "") -> dict[str, object]:
            series = {
                "uptime_seconds": "0+60x30",
                "backup_interval_seconds": f"{interval}x30",
                "backup_last_timestamp_seconds": last,
                "backup_foreign_clusters": f"{foreign}x30",
            }
            firing = 'group by (alertname) (ALERTS{alertstate="firing"})'
            expected = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
            return {
                "interval": "1m",
                "input_series": [
                    {"series": f'uring_{name}{{job="uring", instance="a"}}', "values": values}
                    for name, values in series.items()
                ],
                "promql_expr_test": [{"expr": firing, "eval_time": "30m", "exp_samples": expected}],
            }

        tests = [
            case(0, "0x30"),
            case(3600, "0x30"),
            case(60, "1+60x30"),
            case(60, "1x30", alert="UringBackupOld"),
            case(60, "0x30", alert="UringBackupOld"),
            case(60, "1+60x30", 1, "UringBackupsOfAnotherCluster"),
        ]
        path, rules = Path(self.mktemp()), str(DEPLOYMENT / "prometheus" / "uring.rules.yml")
        path.write_text(json.dumps({"rule_files": [rules], "tests": tests}))
        await self.checked("promtool", "test", "rules", str(path))

    async def test_only_a_growing_delay_of_an_unpaused_set_alerts(self) -> None:
        def case(growth: int, paused: int, fires: bool) -> dict[str, object]:
            sums = accumulate(100 + growth * minute for minute in range(31))
            series = {
                "delay_seconds_sum": " ".join(map(str, sums)),
                "delay_seconds_count": "1+1x30",
                "paused": f"{paused}x30",
            }
            firing = 'group by (alertname) (ALERTS{alertstate="firing"})'
            expected = [{"labels": '{alertname="UringTimersFallBehind"}', "value": 1}]
            return {
                "interval": "1m",
                "input_series": [
                    {"series": f'uring_timers_{name}{{job="uring", name="x"}}', "values": values}
                    for name, values in series.items()
                ],
                "promql_expr_test": [
                    {"expr": firing, "eval_time": "25m", "exp_samples": expected if fires else []}
                ],
            }

        tests = [case(5, 0, True), case(0, 0, False), case(-3, 0, False), case(5, 1, False)]
        path = Path(self.mktemp())
        rules = str(DEPLOYMENT / "prometheus" / "uring.rules.yml")
        path.write_text(json.dumps({"rule_files": [rules], "tests": tests}))
        await self.checked("promtool", "test", "rules", str(path))

    async def test_alerts_about_work(self) -> None:
        """Each problem has one alert that names it, also while the leader changes."""
        cases = [
            ({"schedule_crashes": 2}, "UringScheduleCrashes"),
            ({"schedule_crashes": 1}, None),
            ({"schedule_hanging": 1, "schedule_failed": 1}, "UringScheduleHangs"),
            ({"schedule_failed": 1}, "UringScheduleFails"),
            ({"schedule_failed": 1, "schedule_crashes": 5, "schedule_paused": 1}, None),
            ({"schedule_overdue_seconds": 61}, "UringScheduleLate"),
            ({"timers_crashing": 1, "timers_failed": 1}, "UringTimersCrash"),
            ({"timers_hanging": 1, "timers_failed": 1}, "UringTimersHang"),
            ({"timers_failed": 1}, "UringTimersFail"),
            ({"timers_overdue_seconds": 61}, "UringTimersLate"),
            ({"assignments_failing": 1}, "UringItemsFail"),
            ({"partitions_unserved": 3, "partitions_paused": 2}, "UringPartitionsUnserved"),
            ({"partitions_unserved": 2, "partitions_paused": 2}, None),
        ]
        names = {name for values, _ in cases for name in values}

        def case(values: dict[str, int], alert: str | None) -> dict[str, object]:
            leaders = {1: "{}x4 stale", 2: "_x5 {}x4"}
            firing = 'group by (alertname, name) (ALERTS{alertstate="firing"})'
            expected = [{"labels": f'{{alertname="{alert}", name="x"}}', "value": 1}]
            return {
                "interval": "1m",
                "input_series": [
                    {
                        "series": f'uring_{name}{{job="uring", instance="{node}", name="x"}}',
                        "values": pattern.format(values.get(name, 0)),
                    }
                    for name in names
                    for node, pattern in leaders.items()
                ],
                "promql_expr_test": [
                    {"expr": firing, "eval_time": time, "exp_samples": expected if alert else []}
                    for time in ("2m", "5m", "6m")
                ],
            }

        path, rules = Path(self.mktemp()), str(DEPLOYMENT / "prometheus" / "uring.rules.yml")
        path.write_text(json.dumps({"rule_files": [rules], "tests": [case(*it) for it in cases]}))
        await self.checked("promtool", "test", "rules", str(path))

    async def test_systemd(self) -> None:
        """systemd accepts the units."""
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        for name in ("uring.service", "uring.socket"):
            text = (DEPLOYMENT / "systemd" / name).read_text()
            (directory / name).write_text(text.replace("/opt/uring/bin/twist", "/bin/true"))
        said = await self.checked(
            "systemd-analyze", "verify", *map(str, sorted(directory.iterdir()))
        )
        self.assertNotIn(str(directory), said)

    def test_settings_of_the_socket_unit(self) -> None:
        """A node starts with the settings that the comment of the socket unit shows."""
        text = (DEPLOYMENT / "systemd" / "uring.socket").read_text()
        path = Path(self.mktemp())
        path.write_text("\n".join(re.findall(r"^# +([a-z]+ = .*)", text, re.MULTILINE)))
        self.patch(os, "environ", {})
        options = Options()
        options.parseOptions(["--config", str(path)])
        self.assertTrue(options.settings.endpoint.startswith("systemd:"))
        secure(options.settings, MemoryReactorClock())
        self.assertIn(f"ListenStream={advertised(options.settings.advertise or '')}\n", text)

    def test_health_check_of_the_container(self) -> None:
        """A node that expects TLS answers the health check with an error, and is healthy."""
        text = (SOURCE.parent / "contrib" / "container" / "Containerfile").read_text()
        program = json.loads(text.split("    CMD ", 1)[1].splitlines()[0])[2]
        with socket.create_server(("127.0.0.1", 0)) as server:
            server.settimeout(30)
            environment = {**os.environ, "URING_HEALTH": f"127.0.0.1:{server.getsockname()[1]}"}
            process = subprocess.Popen([sys.executable, "-c", program], env=environment)
            connection, _ = server.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
                self.assertEqual(process.wait(30), 0)

    def test_example_configuration(self) -> None:
        """The example file is one that a node takes."""
        self.patch(os, "environ", {})
        options = Options()
        options.parseOptions(["--config", str(DEPLOYMENT / "uring.toml")])
        self.assertEqual(options.settings.node_id, 1)
        self.assertEqual(len(options.settings.peers), 2)

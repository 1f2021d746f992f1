"""Logins, certificates and alarms, with an etcd that has mutual TLS and no JSON gateway."""

import json
import os
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.etcd_engine.secured import ALARM, PASSWORD, SecuredEtcd
from tests.selection import slow
from tests.support.leftovers import shared_fixture
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli import exit_codes
from uring.cli.init.certificates import new_authority
from uring.client.errors import Unreachable
from uring.client.sync import Client
from uring.core.etcd_protocol import messages as m
from uring.errors import DiskFull, Unauthorized, Unavailable

QUOTA = 4_000_000


@shared_fixture
def run_secured(stack):
    directory = stack.enter_context(TemporaryDirectory(prefix="uring-etcd-"))
    return stack.enter_context(SecuredEtcd(Path(directory), 1, f"--quota-backend-bytes={QUOTA}"))


class SecuredTestCase(SynchronousTestCase):
    def setUp(self):
        self.etcd = run_secured()

    def client(self, address=None, **options):
        client = Client(address or self.etcd.address, **options)
        self.addCleanup(client.close)
        return client

    def until_outcome(self, call, expected):
        """Repeat a call of a client without retries until its result or error has a text.

        Such a client gives up when a connection takes 2 s, as it can on a busy machine.
        """

        def has_outcome():
            try:
                return expected in str(call())
            except Unavailable as error:
                return expected in f"{type(error).__name__}: {error}"

        wait_until(has_outcome, expected)


@slow
class LoginTests(SecuredTestCase):
    def test_new_password(self):
        """When its token has ended, the client logs in again with the password in the file."""
        client, file = self.client(), self.etcd.directory / "password"
        self.addCleanup(file.write_text, PASSWORD)
        self.addCleanup(self.etcd.change_password, "app", PASSWORD)
        client.put("login", "1")
        file.write_text("another")
        self.etcd.change_password("app", "another")
        with client.watch(prefix="login") as watch, client.lock("jobs"):
            self.assertEqual(client.put("login", "2"), next(watch).revision)

    def test_refused(self):
        """The error says what is missing, and comes at once."""
        hosts, files = self.etcd.hosts, self.etcd.files
        wrong = self.client(f"etcds://app:wrong@{hosts}?{files}", timeout=600)
        self.assertIn("'app' cannot log in", str(self.assertRaises(Unauthorized, wrong.get, "a")))
        for address, advice in (
            (f"etcds://{hosts}?{files}", "does not show the keys below /uring/"),
            (f"etcds://{hosts}?{files.partition('&')[0]}", "certificate"),
            (f"etcds://{hosts}", "authority"),
            (f"etcd://{hosts}", "TLS"),
        ):
            client = self.client(address, retry=False, wait_for_ready=False)
            self.until_outcome(partial(client.get, "a"), advice)

    def test_renewed_certificate(self):
        """A new connection uses the files as they are then."""
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        Authority(directory, new_authority("other")).issue("client")  # which etcd does not trust
        address = self.etcd.address.replace(f"{self.etcd.directory}/client", f"{directory}/client")
        self.client(timeout=WAIT_SECONDS).put("renewed", "the stored value")
        client = self.client(address, retry=False, wait_for_ready=False)
        self.assertRaises(Unreachable, client.get, "renewed")
        evolve(self.etcd.intermediate, directory=directory).issue("client")
        self.until_outcome(partial(client.get, "renewed"), "the stored value")

    def test_witness(self):
        """The witness renews the lease of a busy process, and revokes that of a killed one.

        A busy machine needs a longer TTL for that.  Without renewals, none would be long enough.
        """
        program = (
            "import asyncio, contextlib, sys, time\n"
            "from uring.client.asyncio import Client\n"
            "from uring.errors import UringError\n"
            "async def main():\n"
            f"    client = Client(sys.argv[1], timeout={WAIT_SECONDS})\n"
            "    await client.lock('killed', ttl=600, witness=True).acquire()\n"
            "    for ttl in (3, 10, 30, 90):\n"
            "        lock = client.lock(f'busy-{ttl}', ttl=ttl, witness=True)\n"
            "        with contextlib.suppress(UringError):\n"
            "            await lock.acquire()\n"
            "            time.sleep(ttl + 0.5)\n"
            "        if is_held := lock.is_held:\n"
            "            break\n"
            "    print(is_held, flush=True)\n"
            "    time.sleep(600)\n"
            "asyncio.run(main())"
        )
        command = [sys.executable, "-c", program, self.etcd.address]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as worker:
            is_held = worker.stdout.readline()
            worker.kill()
        self.assertEqual(is_held, b"True\n")
        with self.client().lock("killed", wait=WAIT_SECONDS):
            pass

    def copy(self, *words):
        command = [sys.executable, "-m", "uring", "copy", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False, env=os.environ)

    def test_copy(self):
        """The command reads and writes an ordinary etcd, and fails if it may not read."""
        self.client().put("copied", "1")
        plain, source = f"https://{self.etcd.hosts}?{self.etcd.files}", "/uring/kv/copied"
        login = Path(self.mktemp())
        login.write_text(f"app:{PASSWORD}\n")
        done = self.copy("--from-login", login, plain, self.etcd.address, source)
        self.assertEqual(json.loads(done.stdout)["copied"], 1, done.stderr)
        self.assertEqual(self.client().get(source), "1")
        for words in (["--from-login", login, plain], [plain], [plain.partition("&")[0]]):
            done = self.copy(*words, self.etcd.address)
            self.assertNotEqual(done.returncode, exit_codes.OK)
            self.assertEqual((done.stdout, "Traceback" in done.stderr), ("", False))


@slow
class HealthTests(SecuredTestCase):
    def alarm(self, kind):
        member = self.etcd.status(0).header.member_id
        self.etcd.call(ALARM, m.AlarmRequest(action="ACTIVATE", memberID=member, alarm=kind))
        self.addCleanup(
            self.etcd.call, ALARM, m.AlarmRequest(action="DEACTIVATE", memberID=member, alarm=kind)
        )

    def check_reported(self, client, code, check, text):
        status, checks = client.status(), client.checks()
        self.assertEqual(status["fault_codes"], [code])
        self.assertIn(text, status["faults"][0])
        self.assertIn(f"[-]{check} failed: {status['faults'][0]}", checks)
        self.assertTrue(checks.endswith("\nok\n"), checks)
        self.assertEqual([each["text"] for each in client.findings()["findings"]], status["faults"])

    def test_no_space(self):
        """Puts are refused, also conditional ones, and deletes work without a marker."""
        client = self.client()
        client.put("full", "1")
        self.alarm("NOSPACE")
        self.check_reported(client, "space", "disk", "NOSPACE")
        self.assertRaises(DiskFull, client.put, "full", "2")
        self.assertRaises(DiskFull, client.cas, "full", "1", "2")
        self.assertRaises(DiskFull, client.lock("full").acquire)
        self.assertEqual(client.delete("full"), "1")

    def test_a_corruption_alarm_is_reported(self):
        client = self.client()
        client.get("a")
        self.alarm("CORRUPT")
        self.check_reported(client, "alarm", "alarms", "CORRUPT")

    def test_quota(self):
        """A database near its quota is reported before etcd refuses writes."""
        client = self.client()
        self.assertEqual(client.status()["faults"], [])
        self.addCleanup(self.etcd.etcdctl, "defrag")
        self.addCleanup(self.etcd.compact, physical=True)
        self.addCleanup(client.delete, "large")
        while self.etcd.status(0).dbSize < 0.8 * QUOTA:
            client.put("large", "x" * 100_000)
            time.sleep(0.05)  # etcd commits every 0.1 s
        self.check_reported(client, "space", "disk", "of its quota")


@slow
class LeaderTests(SynchronousTestCase):
    def test_no_leader(self):
        """A missing leader is reported.  With a paused member, calls go on at the others."""
        with (
            SecuredEtcd(Path(self.mktemp()).absolute(), 3) as etcd,
            Client(etcd.address, timeout=WAIT_SECONDS) as client,
        ):
            with client.watch(prefix="a") as watch:
                etcd.pause(0)
                self.assertEqual(client.put("a", "1"), next(watch).revision)
            for member in etcd.members[:2]:
                member.kill()
            wait_until(lambda: client.status()["fault_codes"] == ["leader"], "no leader")
            self.assertTrue(client.checks().endswith("not ready\n"))
            self.assertEqual([it["name"] for it in client.findings()["findings"]], ["no-leader"])

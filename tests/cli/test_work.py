"""The variables and the failures of the commands that ``uring work`` runs."""

import json
import os
import signal
import subprocess
import sys
from contextlib import chdir
from unittest import SkipTest, mock

import click

from tests.cli.command_tree import all_commands
from tests.cli.work_support import SLEEP, WorkTestCase
from tests.platforms.features import needs_procfs
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.programs import children, find
from tests.support.waiting import WAIT_SECONDS
from uring.client.sync import Client

ODD = ['"quoted"', " $(exit 1) `a` 'b' \\ ", "line\nbreak\n", "käse ☃", "a/../b"]
DATA = [*ODD, "nul\0", {"a": [1, None, 2**70]}, None, "x" * (64 * 1024 - 2)]
DUMP = """
import json, os, sys
found = [os.environb[name.encode()].decode() for name in sys.argv[1:]]
journal = os.open(os.environ["JOURNAL"], os.O_WRONLY | os.O_APPEND)
os.write(journal, f"{json.dumps(found)}\\n".encode())
"""
OWN_RULES = {
    "up": 'it requires "--" even before a command without options',
    "doctor": "it runs nothing, and takes all words after the first as a node's options",
}
"""The commands that take another command line, but are exempt from the rule for "--"."""


def commands_with_trailing_words():
    """Map each command that takes another command line to sample values for its other arguments.

    The search ignores the command's class, because forgetting RunsCommand is the mistake to catch.
    """
    found = {}
    for name, command in all_commands().items():
        arguments = [each for each in command.params if isinstance(each, click.Argument)]
        if any(each.name == "command" or each.type is click.UNPROCESSED for each in arguments):
            found[name] = ["x" for each in arguments if each.required and each.nargs == 1]
    return found


@slow
class InputTests(WorkTestCase):
    def assertArrives(self, kind, variable, store, *through):
        expected = {f"{ODD[place % len(ODD)] * 2}{place}": it for place, it in enumerate(DATA)}
        expected |= dict.fromkeys(ODD, "text")
        for name, data in expected.items():
            store(name, data)
        command = [*through, sys.executable, "-S", "-c", DUMP, variable, "URING_DATA"]
        self.start("work", kind, "feeds", "--", *command)
        self.wait_until(lambda: len(set(self.notes())) >= len(expected))
        found = {name: json.loads(data) for name, data in map(json.loads, self.notes())}
        self.assertEqual(found, expected)

    def test_names_and_data_of_items_arrive_unchanged(self):
        self.assertArrives("items", "URING_ITEM", self.items.add)

    def test_names_and_data_of_timers_arrive_unchanged_even_through_uring(self):
        def store(name, data):
            self.timers.set(name, after=0, data=data)

        self.assertArrives("timers", "URING_TIMER", store, *self.command, "run", "other", "--")

    def test_name_with_nul_fails_only_its_own_item(self):
        self.items.add("a\0b")
        self.items.add("good")
        self.work("items", f"note $URING_ITEM; {SLEEP}")
        self.assertIn("URING_ITEM would contain NUL", self.wait_for_error("a\0b"))
        self.wait_for("good")

    def test_item_gets_its_fencing_token(self):
        self.items.add("a")
        self.work("items", f"note $URING_LOCK_TOKEN; {SLEEP}")
        self.wait_until(self.notes)
        self.assertEqual(self.notes(), [str(self.items.owner("a").token)])

    def test_new_set_of_partitions_needs_a_count(self):
        self.assertIn("pass --count", self.uring("work", "partitions", "new", "true", code=1))

    def test_missing_program_is_refused_before_joining(self):
        self.uring("work", "items", "feeds", "no-such-program", code=127)
        self.assertEqual(self.client.all_partitions(), [])

    def test_options_after_the_command_need_a_separator_before_it(self):
        found = commands_with_trailing_words()
        self.assertLess(OWN_RULES.keys(), found.keys())
        for name in sorted(found.keys() - OWN_RULES.keys()):
            words = *name.split(), *found[name]
            for command in (("echo", "a", "--timeout", "5", "b"), ("sh", "-x")):
                output = self.uring(*words, *command, code=2)
                self.assertIn('write "--" before', output, f"uring {name} printed: {output}")

    def test_script_that_cannot_start_is_reported_with_the_cause(self):
        script = self.log.with_name("crlf.sh")
        script.write_bytes(b"#!/bin/sh\r\n")
        script.chmod(0o755)
        self.assertIn("CRLF", self.uring("lock", "x", "--", str(script), code=126))
        with chdir(script.parent):
            self.assertIn("write ./", self.uring("work", "items", "x", "--", script.name, code=127))


@slow
class FailureTests(WorkTestCase):
    def wait_for_finding(self, text):
        self.wait_until(lambda: text in json.dumps(self.client.findings()), text, interval=0.5)

    def test_crashing_item_shows_its_exit_code_and_output_and_interrupts_no_other(self):
        self.items.add("bad")
        self.items.add("good")
        script = f"note $URING_ITEM; [ $URING_ITEM = good ] && {SLEEP}; echo oops >&2; exit 3"
        self.work("items", script, "--count=1", "--keep-output")
        text = "sh failed with exit code 3; the end of its output: oops"
        self.wait_for_finding(text)
        self.assertIn(text, self.uring("assignments", "list", "feeds", "--failing"))
        self.assertEqual(self.notes().count("good"), 1)

    def test_item_whose_command_exits_with_0_is_reported_and_restarted(self):
        self.items.add("a")
        self.work("items", "note start")
        self.assertIn("stopped by itself", self.wait_for_error("a"))
        self.wait_for("start", 2)

    def test_failing_partition_shows_its_exit_code_in_the_doctor_and_the_listing(self):
        self.work("partitions", "exit 4", "--count=1")
        self.wait_for_finding("sh failed with exit code 4")
        self.wait_until(lambda: "exit code 4" in self.uring("partitions", "show", "feeds"))

    def test_failing_timer_is_retried_and_keeps_its_exit_code_and_output(self):
        self.timers.set("a", after=0)
        options = "--retries=1", "--backoff", "0", "0", "--keep-output"
        self.work("timers", "note $URING_ATTEMPT; echo oops; exit 5", *options)
        self.wait_until(lambda: self.timers.get("a").failed)
        self.assertEqual(self.notes(), ["1", "2"])
        self.assertIn("exit code 5", self.timers.get("a").error)
        self.assertIn("oops", self.timers.get("a").traceback)

    def test_items_beyond_the_limit_are_not_started(self):
        for name in "abc":
            self.items.add(name)
        self.work("items", f"note start; {SLEEP}", "--max-processes=2")
        (waiting,) = self.wait_until(lambda: self.items.list(failing=True))
        self.assertIn("raise --max-processes", waiting.error)
        self.wait_for("start", 2)
        self.assertEqual(len(self.notes()), 2)

    def test_partitions_beyond_the_limit_are_not_started(self):
        worker = self.work("partitions", f"note start; {SLEEP}", "--count=2", "--max-processes=1")
        self.wait_until(lambda: "raise --max-processes" in worker.output)
        self.wait_for("start")
        self.assertEqual(len(self.notes()), 1)

    def test_rate_limit_holds_timers_back(self):
        for name in "abc":
            self.timers.set(name, after=0)
        worker = self.work("timers", "note start", "--rate-limit", "mail", "1", "1h", "--burst=2")
        self.wait_for("start", 2)
        self.assertEqual(worker.stop(), 0)
        self.assertEqual(len(self.notes()), 2)


@slow
class EnvironmentTests(WorkTestCase):
    SCRIPT = f"trap 'save last; exit' TERM; note start; {SLEEP} & wait"

    def assertWorks(self, client, stop=lambda worker: worker.pid, **options):
        client.assignments("feeds").add("a")
        worker = self.work("items", self.SCRIPT, **options)
        self.wait_for("start")
        os.kill(stop(worker), signal.SIGTERM)
        self.assertEqual(worker.process.wait(WAIT_SECONDS), 0, worker.output)
        self.assertEqual(client.get("checkpoints/items/feeds/a"), "last")

    def test_works_with_the_token_preset_for_jobs(self):
        admin = self.client.add_token("admin")["token"]
        self.enterContext(mock.patch.dict(os.environ, URING_TOKEN=admin))
        made = self.uring("--json", "token", "add", "app", "--preset=jobs")
        client = self.enterContext(Client(self.node.endpoint))
        self.assertWorks(client, URING_TOKEN=json.loads(made)["token"])

    def test_works_on_etcd(self):
        endpoint = f"etcd://{shared_etcd().endpoint}/work-{os.getpid()}"
        self.assertWorks(self.enterContext(Client(endpoint)), endpoint=endpoint)

    @needs_procfs
    def test_works_as_pid_1(self):
        wrapper = [find("unshare"), "--pid", "--fork", "--mount-proc", "--kill-child"]
        if subprocess.run([*wrapper, "true"], stderr=subprocess.DEVNULL).returncode:
            raise SkipTest("this user cannot create PID namespaces")
        self.assertWorks(self.client, lambda worker: children(worker.pid)[0], wrapper=wrapper)

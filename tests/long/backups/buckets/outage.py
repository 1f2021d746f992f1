"""The bucket fails completely, while clients write and vnodes move."""

import os
import time
from contextlib import suppress
from pathlib import Path

from tests.long.backups.load import repeating, send_all, steady_writes
from tests.long.backups.orders.commands import begin, no_failures
from tests.long.runner import none_of
from tests.support.buckets.endpoints import SECRET_KEY
from tests.support.buckets.faults import handling, hanging, refusal, refusing_connections
from tests.support.waiting import wait_until

TOKEN = "dummy-session-token"


def _rejecting_keys(proxy):
    """Amazon's reply repeats the token.  This one also repeats the secret key."""

    def handle(request):
        token = request.headers["x-amz-security-token"]
        return refusal(400, "ExpiredToken", f"<Token-0>{token} {SECRET_KEY}</Token-0>")

    return handling(proxy, handle)


OUTAGES = {
    "the connection is refused": refusing_connections,
    "the request has timed out": hanging,
    "the keys have expired": _rejecting_keys,
}
"""By the cause that the doctor must name."""


def _command_lines(pid):
    """Yield those of a process and of its descendants, whichever thread has started them."""
    with suppress(OSError):  # it has exited
        yield Path(f"/proc/{pid}/cmdline").read_bytes()
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in path.read_text().split():
                yield from _command_lines(child)


class Outages:
    def __init__(self, site):
        self._site = site
        self._texts = set()
        """What the commands have printed, and the command lines."""

    def run(self):
        site = self._site
        site.variables["AWS_SESSION_TOKEN"] = TOKEN
        begin(site, "a", "b")
        with steady_writes(site) as failures, repeating(self._note_command_lines):
            for (cause, outage), name in zip(OUTAGES.items(), "cde", strict=True):
                site.add(name)
                with outage(site.proxy):
                    yield from self._move_and_diagnose(cause)
                site.restores.expect_every_write()
                wait_until(lambda it=cause: it not in self._run("doctor"), "health", interval=1)
        yield no_failures(failures)
        site.restores.expect_every_write()
        site.restores.check()
        yield from self._check_secrets()

    def _move_and_diagnose(self, cause):
        site = self._site
        send_all(site, "write")
        written_at = time.time()
        leaving, *staying = (each.name for each in site.running)
        site.remove(leaving)
        seconds = time.time() - written_at
        has_moved = set(site.owners()) == set(staying)
        yield f"while {cause}, a worker is evacuated in {seconds:.0f} s", has_moved
        wait_until(lambda: cause in self._run("doctor"), f"the diagnosis {cause!r}", interval=1)
        yield "the reported time stays behind", min(site.restores.complete_at()) < written_at
        self._run("--json", "doctor")
        restore = "ring", "restore", site.backup, "--check", "--ring", site.ring.name
        yield "a restore names the cause, too", cause in self._run(*restore)

    def _run(self, *arguments):
        done = self._site.uring(*arguments)
        output = done.stdout + done.stderr
        self._texts.add(output.encode())
        return " ".join(output.split())  # the doctor wraps its lines

    def _note_command_lines(self):
        self._texts.update(_command_lines(os.getpid()))
        return 0.2

    def _check_secrets(self):
        """The node's files have every report that a worker has published."""
        site = self._site
        for worker in site.running:
            worker.stop()
        files = {it: it.read_bytes() for it in site.directory.rglob("*") if it.is_file()}
        logs = [text for path, text in files.items() if path.suffix == ".log"]
        stored = [
            text
            for path, text in files.items()
            if path.suffix != ".log" and site.source not in path.parents
        ]
        for where, texts, sign in (
            ("a child's command line", self._texts, b"backups.copier\0"),
            ("the logs", logs, b"has a problem with its backup"),
            ("the reports", stored, b"ExpiredToken"),
        ):
            yield f"the search for secrets covers {where}", any(sign in each for each in texts)
        places = files | {text: text for text in self._texts}
        for secret in SECRET_KEY, TOKEN:
            found = (place for place, text in places.items() if secret.encode() in text)
            yield none_of(f"places with {secret}", found)

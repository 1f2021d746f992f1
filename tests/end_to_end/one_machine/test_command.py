"""The command runs as it would without a parent, and its node outlives it."""

import fcntl
import json
import os
import signal
import termios
from urllib.request import ProxyHandler, build_opener

from twisted.trial.unittest import SkipTest

from contrib import sandbox
from contrib.cluster import free_ports
from tests.end_to_end.one_machine.base import IDLE, UP, UpTestCase, process_tree
from tests.selection import slow
from tests.support.asgi_servers import require_modules
from tests.support.programs import paused, python
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli.processes import children

FORWARDED = ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1")
JOB_CONTROL = ("SIGTTIN", "SIGTTOU")
RECORDER = f"""
import signal
numbers = [signal.Signals[name] for name in {(*FORWARDED, *JOB_CONTROL, "SIGUSR2")}]
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
print("started")
while True:
    print(signal.sigwait(numbers).name)
"""


@slow
class CommandTests(UpTestCase):
    def start_on_terminal(self, *command):
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        up = self.start(
            *command, stdin=terminal, preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0)
        )
        return up, keyboard

    def test_a_service_keeps_its_keys_through_a_killed_node_sigterm_and_ctrl_c(self):
        require_modules("uvicorn", "starlette")
        (port,) = free_ports(1)
        server = python("-m", "uvicorn", f"{__package__}.app:app", f"--port={port}")

        def get(key):
            url = f"http://127.0.0.1:{port}/{key}"
            with build_opener(ProxyHandler({})).open(url, timeout=WAIT_SECONDS) as response:
                return json.load(response)

        def count_all():
            return [wait_until(lambda key=key: get(key), ignoring=OSError) for key in "abcdef"]

        up = self.start(*server, "--workers=3")
        up.wait_for("startup complete", 3)
        first = count_all()
        with self.client(up) as client, client.lock("lock", ttl=WAIT_SECONDS) as lock:
            up.kill_node()
            lock.put("still", "held")
        self.assertEqual(count_all(), [each | {"count": 2} for each in first])
        processes = process_tree(up.pid)
        up.signal_each_process(signal.SIGTERM)
        self.assertEqual(up.wait(), 0)
        self.assertGone(processes)
        self.assertEqual(up.output.count("restarting it"), 1)

        up, keyboard = self.start_on_terminal(*server)
        up.wait_for("startup complete")
        self.assertEqual({each["count"] for each in count_all()}, {3})
        processes = process_tree(up.pid)
        os.write(keyboard, b"\x03")
        self.assertEqual(up.wait(), 0)
        self.assertIn("Application shutdown complete", up.output)
        self.assertGone(processes)

    def test_each_signal_reaches_the_command_once_however_it_is_sent(self):
        up = self.start(*python("-c", RECORDER))
        up.wait_for("started")
        up.child("SIG_SETMASK")  # the probe
        senders = (lambda number: os.killpg(up.pid, number), up.signal_each_process, up.send_signal)
        for times, send in enumerate(senders, 1):
            with paused(up.pid):  # so that it does not matter how quickly the test sends
                for name in FORWARDED:
                    send(signal.Signals[name])
            for name in FORWARDED:
                up.wait_for(name, times)
            # Signals are forwarded in order, and the first marker may overtake pending ones.
            for marker in (2 * times - 1, 2 * times):
                up.send_signal(signal.SIGUSR2)
                up.wait_for("SIGUSR2", marker)
            self.assertEqual({up.output.count(name) for name in FORWARDED}, {times})
        for name in JOB_CONTROL:
            up.send_signal(signal.Signals[name])
            up.wait_for(name)
        self.assertNotIn("restarting", up.output)

    def test_the_command_reads_its_terminal_and_gets_ctrl_c_once(self):
        up, keyboard = self.start_on_terminal(*python("-c", f"print(input()){RECORDER}"))
        up.child("SIG_SETMASK")
        os.write(keyboard, b"typed\n")
        up.wait_for("typed\nstarted")
        os.write(keyboard, b"\x03")
        up.wait_for("SIGINT")
        up.send_signal(signal.SIGUSR2)
        up.wait_for("SIGUSR2")
        self.assertEqual(up.output.count("SIGINT"), 1)

    def test_the_command_inherits_only_its_streams_and_the_new_token(self):
        script = (
            "cat; ls /proc/$$/fd; echo ${URING_TOKEN-unset}; "
            "exec awk '/^Sig(Blk|Ign)/ { print substr($2, 10) } END { exit 42 }' /proc/self/status"
        )
        in_background = ("sh", "-c", 'trap "" INT QUIT; exec "$@"', "sh")
        words = (*in_background, *UP, "--", "sh", "-c", script)
        done = self.complete(*words, stdin="piped\n", URING_TOKEN="stale")
        self.assertFails(done, 42, "URING_TOKEN is ignored")
        self.assertEqual(done.stdout.split(), ["piped", "0", "1", "2", "unset", "0" * 7, "0" * 7])

    def test_a_signal_during_startup_leaves_nothing_running(self):
        up = self.start(*IDLE)
        node = up.child("node_program")
        with paused(node):
            self.assertEqual(up.stop(), 128 + signal.SIGTERM)
        self.assertGone([node])

    def test_workers_that_outlive_the_command_have_the_node_until_they_are_stopped(self):
        worker = "trap '\"$0\" -m uring put late write; exit' TERM; echo started; sleep 900 & wait"
        up = self.start("sh", "-c", 'sh -c "$0" "$1" & exit 3', worker, *python())
        self.assertEqual(up.wait(), 3)
        self.assertIn('"key":"late"', up.output)

    def test_as_pid_1_it_reaps_orphans_and_forwards_sigterm(self):
        if reason := sandbox.lacking():
            raise SkipTest(reason)
        script = (
            "orphan=$(sleep 0.1 >/dev/null & echo $!); "
            "while [ -e /proc/$orphan ]; do sleep 0.05; done; echo reaped by $PPID.; exec sleep 900"
        )
        user = () if os.geteuid() == 0 else ("--map-root-user",)
        wrapper = ("unshare", *user, "--pid", "--fork", "--kill-child", "--mount-proc")
        up = self.start("sh", "-c", script, wrapper=wrapper)
        up.wait_for("reaped by 1.")
        os.kill(children(up.pid)[0], signal.SIGTERM)
        self.assertEqual(up.wait(), 128 + signal.SIGTERM)


@slow
class SocketActivationTests(UpTestCase):
    def test_sockets_that_systemd_has_passed_belong_to_the_command(self):
        systemd = ("sh", "-c", 'export LISTEN_PID=$$; exec "$@"', "sh")
        done = self.complete(*systemd, *UP, "--", "sh", "-c", 'test "$LISTEN_PID" = $$')
        self.assertEqual(done.returncode, 0, done)

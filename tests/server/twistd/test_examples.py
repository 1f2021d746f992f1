"""The manual's examples for Twisted."""

import re
import signal

from tests.manual.base import ReaderTestCase
from tests.manual.pages import ROOT
from tests.selection import slow
from tests.server.twistd.support import TwistdTestCase, kill_daemons_in
from tests.support.waiting import WAIT_SECONDS, wait_until


def section(page, title):
    text = (ROOT / "docs" / page).read_text("utf-8")
    return re.search(rf"(?ms)^#+ {title}\n.*?(?=^##+ |\Z)", text)[0]


def code_in(text):
    return re.search(r"(?s)```python\n(.*?)```", text)[1]


@slow
class PageTests(ReaderTestCase):
    def test_three_daemons_form_a_cluster_and_stop(self):
        reader = self.reader(has_node=False)
        self.addCleanup(kill_daemons_in, reader.folder / "background")
        script = code_in(section("daemon.md", "Script it with treq"))
        (reader.folder / "form.py").write_text(reader.with_ports(script))
        self.follow(reader, section("daemon.md", "Run in the background"))

    def test_a_trial_test_advances_the_time(self):
        self.follow(self.reader(has_node=False), section("guides/testing.md", "Use trial"))


class TacTests(TwistdTestCase):
    def check_last_write(self, text, is_stopped):
        (self.folder / "shop.tac").write_text(text.replace("127.0.0.1:8081", self.addresses[1]))
        shop = self.in_background("-ny", "shop.tac")
        if is_stopped:
            wait_until(lambda: "the shop is open" in shop.output, "the start")
            shop.process.terminate()
        self.assertEqual(shop.process.wait(WAIT_SECONDS), -signal.SIGTERM if is_stopped else 1)
        self.assertEqual(self.pidfiles(), {})
        self.daemon(*self.node(), "--data-dir=node-1")
        client = self.client()
        self.assertEqual((client.get("position"), list(client.keys("shop/"))), ("17", []))
        return shop.output

    def example(self):
        return code_in(section("reference/plugin.md", "Services that use the node"))

    @slow
    def test_a_child_saves_and_releases_its_lock_on_sigterm(self):
        self.check_last_write(self.example(), is_stopped=True)

    @slow
    def test_a_failed_child_cleans_up_and_ends_the_process_with_the_cause(self):
        text = self.example().replace('print("the shop is open")', "1 / 0")
        text += "import atexit; atexit.register(open, 'exited', 'w')"
        output = self.check_last_write(text, is_stopped=False)
        self.assertIn("the process exits: the service shop has failed: ZeroDivisionError", output)
        self.assertTrue((self.folder / "exited").exists())

"""The reader uses terminals as a person does, so that no page has to show a test's plumbing."""

from tests.manual.base import ReaderTestCase
from tests.manual.pages import WrongPage
from tests.selection import slow

SERVER = """
```python
# server.py
import os, sys, time

try:
    print(sys.argv[1], "runs", os.environ.get("PLACE", "nowhere"))
    for _ in range(6000):  # Python can miss a signal just before a sleep, until that ends
        time.sleep(0.1)
finally:
    open(f"{sys.argv[1]}.stopped", "w").close()
    print(sys.argv[1], "has stopped")
```
"""
TWO_SERVERS = f"""{SERVER}
```console
$ python server.py one  # in a new terminal
one runs ...
$ python server.py two  # in a new terminal
two runs ...
```
"""


class ReaderTests(ReaderTestCase):
    def read(self, page):
        reader = self.reader(has_node=False)
        self.follow(reader, page)
        return reader

    def stopped(self, reader):
        return sorted(path.stem for path in reader.folder.glob("*.stopped"))

    def refuse(self, page, reason):
        self.assertIn(reason, str(self.assertRaises(WrongPage, self.read, page)))

    @slow
    def test_stop_interrupts_only_the_named_command_and_waits_for_it(self):
        page = TWO_SERVERS + "<!-- stop: one -->\n```bash\ntest -f one.stopped\n```"
        self.assertEqual(self.stopped(self.read(page)), ["one"])

    def test_kill_gives_a_command_no_chance_to_clean_up(self):
        page = TWO_SERVERS + "<!-- kill: one; stop: two; terminal: two -->\n"
        self.assertEqual(self.stopped(self.read(page + "```text\ntwo has stopped\n```")), ["two"])

    @slow
    def test_a_name_must_fit_exactly_one_running_command(self):
        for name in ("server.py", "three"):
            self.refuse(f"{TWO_SERVERS}<!-- stop: {name} -->\n```bash\ntrue\n```", "exactly one")

    def test_the_terminal_keeps_its_variables_after_ctrl_c(self):
        lines = "$ x=1\n$ python server.py one\none runs ...\n^C\none has stopped\n$ echo $x\n1"
        self.assertEqual(self.stopped(self.read(f"{SERVER}```console\n{lines}\n```")), ["one"])

    @slow
    def test_a_new_terminal_has_only_the_variables_that_are_set_everywhere(self):
        export = "```bash\nexport PLACE=here\n```\n"
        self.assertIn("two runs nowhere", self.read(export + TWO_SERVERS).output)
        everywhere = "<!-- everywhere -->\n" + export
        self.assertIn("two runs here", self.read(everywhere + TWO_SERVERS).output)

    def test_a_command_is_pasted_from_the_error_of_a_command_that_fails(self):
        failure = "python -c 'raise OSError(f\"try: echo number {6 * 7}\")'"
        page = f"<!-- fails -->\n```bash\n{failure}\n```\n"
        self.read(page + "```console\n$ echo number ...\nnumber 42\n```")

    def test_a_command_that_nothing_has_printed_cannot_be_pasted(self):
        self.refuse("```bash\necho number ...\n```", "no program has printed")

    def test_a_command_that_must_fail_may_not_succeed(self):
        self.refuse("<!-- fails -->\n```bash\ntrue\n```", "true has succeeded")

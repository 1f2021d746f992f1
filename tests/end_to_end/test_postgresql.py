"""The statements in docs/guides/locks.md that protect PostgreSQL by fencing tokens."""

from contextlib import ExitStack

from twisted.trial.unittest import SynchronousTestCase

from tests.manual.pages import guide
from tests.selection import slow
from tests.support.postgres import running_postgres

CREATE, RAISE, STILL_MINE = (each.text for each in guide("locks.md") if each.language == "sql")


@slow
class FenceTests(SynchronousTestCase):
    def setUp(self) -> None:
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.server = stack.enter_context(running_postgres())
        self.execute(CREATE)

    def execute(self, statements: str, token: int = 0) -> str:
        """Return the output of ``statements`` for one lock."""
        return self.server.psql(statements, "-v", "name='jobs'", "-v", f"token={token}")

    def test_tokens(self) -> None:
        """Only the owner with the greatest token so far can write."""
        self.assertEqual(self.execute(RAISE, 5), "INSERT 0 1")
        self.assertEqual(self.execute(RAISE, 5), "INSERT 0 1")
        self.assertEqual(self.execute(RAISE, 4), "INSERT 0 0")
        self.assertEqual(self.execute(STILL_MINE, 5), "1")
        self.assertEqual(self.execute(RAISE, 9), "INSERT 0 1")
        self.assertEqual(self.execute(STILL_MINE, 5), "")

    def test_transaction(self) -> None:
        """The next owner waits for a transaction that has begun."""
        self.execute(RAISE, 5)
        other = "SET lock_timeout = 100; " + RAISE.replace(":name, :token", "'jobs', 9")
        psql = f"{self.server.programs}/psql -f other {self.server.url}"
        script = f"BEGIN; {STILL_MINE}\n\\! {psql}\nCOMMIT;"
        (self.server.directory / "other").write_text(other)
        self.assertIn("canceling statement due to lock timeout", self.execute(script, 5))
        self.assertEqual(self.execute(RAISE, 9), "INSERT 0 1")

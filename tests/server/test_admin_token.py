"""A new admin's token when all are lost, by who can write in a data directory."""

import json
import os
from pathlib import Path
from typing import Any

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.support.disk import JOURNAL_BYTES
from tests.support.fake_engine import FakeEngine
from tests.support.node_harness import make_harness
from uring.cli.commands.recover import recover
from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest
from uring.core.keyspace.commands import RangeResult
from uring.errors import OutcomeUnknown, Unavailable
from uring.raft_node.store.directory import open_directory
from uring.server.recovery import admin_token
from uring.server.recovery.admin_token import FILE, TokenFileError, TokenRecovery


class FileTests(SynchronousTestCase):
    """The file."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES).close()

    def run_main(self, *words: str) -> tuple[int, str, str]:
        result = CliRunner().invoke(recover, ["--id", "1", *words])
        return result.exit_code, result.stdout, result.stderr

    def test_command(self) -> None:
        """The command shows a token and leaves its digest, also while the node runs."""
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        code, out, err = self.run_main("--data-dir", str(self.path), "--admin-token")
        self.assertEqual(code, 0, err)
        name, _, secret = out.strip().partition(".")
        self.assertEqual((self.path / FILE).stat().st_mode & 0o777, 0o600)
        self.assertNotIn(secret, (self.path / FILE).read_text())
        found = admin_token.read(self.path)
        assert found is not None
        self.assertEqual((found.id, found.digest), (name, digest(secret)))

    def test_wrong_words(self) -> None:
        """No data directory, and what is for a lost quorum, are refused, and nothing is left."""
        code, _, _ = self.run_main("--data-dir", str(self.path / "none"), "--admin-token")
        self.assertEqual(code, 6)
        code, _, _ = self.run_main("--data-dir", str(self.path), "--admin-token", "--yes")
        self.assertEqual(code, 2)
        self.assertIsNone(admin_token.read(self.path))

    def test_no_token_is_created_in_a_directory_that_no_node_uses(self) -> None:
        empty = Path(self.mktemp())
        empty.mkdir()
        self.assertRaises(TokenFileError, admin_token.create, empty)
        self.assertEqual(list(empty.iterdir()), [])

    def test_a_file_of_another_user_is_refused(self) -> None:
        admin_token.create(self.path)
        if os.geteuid() == 0:
            os.chown(self.path / FILE, 12345, -1)
        else:
            other_user = os.geteuid() + 1
            self.patch(os, "geteuid", lambda: other_user)
        error = self.assertRaises(TokenFileError, admin_token.read, self.path)
        self.assertIn("other users can write to it", str(error))

    def test_what_makes_no_sense(self) -> None:
        """A file that is damaged, or that others could have written, is refused with a line."""
        path = self.path / FILE
        good = {"id": "0" * 16, "sha256": "ab" * 32}
        for content in (
            b"",
            b"\xff",
            b"[]",
            json.dumps({**good, "id": "x"}).encode(),
            json.dumps({**good, "sha256": "ab"}).encode(),
            json.dumps({**good, "sha256": "zz" * 32}).encode(),
            json.dumps({**good, "role": "admin"}).encode(),
            b"[" * 10_000,
        ):
            path.write_bytes(content)
            path.chmod(0o600)
            error = self.assertRaises(TokenFileError, admin_token.read, self.path)
            self.assertIn("uring recover --admin-token", str(error))
        path.write_text(json.dumps(good))
        path.chmod(0o666)
        self.assertIn("write", str(self.assertRaises(TokenFileError, admin_token.read, self.path)))
        path.rename(self.path / "elsewhere")
        path.symlink_to(self.path / "elsewhere")
        self.assertRaises(TokenFileError, admin_token.read, self.path)
        path.unlink()
        os.mkfifo(path, 0o600)
        self.assertRaises(TokenFileError, admin_token.read, self.path)


class RescueTests(SynchronousTestCase):
    """The node's use of the token file."""

    def test_until_it_is_there(self) -> None:
        """It is asked for until there is an answer; the file goes only then."""
        path = Path(self.mktemp())
        path.write_text("x")
        engine = FakeEngine(error=Unavailable("no leader"))
        clock, token = engine.clock, Token("0" * 16, bytes(32), "admin")
        submit = FakeEngine.submit

        def lose_answer(engine: FakeEngine, commands: Any, done: Any) -> None:
            submit(engine, commands, lambda results: done([OutcomeUnknown("who knows")]))

        TokenRecovery(engine, clock, path, token).start()
        self.assertTrue(path.exists())
        engine.error = None
        patched = self.patch(FakeEngine, "submit", lose_answer)
        clock.advance(admin_token.RETRY_SECONDS)
        self.assertTrue(path.exists())
        patched.restore()
        clock.advance(admin_token.RETRY_SECONDS)
        self.assertFalse(path.exists())
        found = engine.state_machine.query(engine.state, tokens.QUERY)
        self.assertEqual([each.id for each in tokens.load(found)], [token.id])
        self.assertEqual(clock.getDelayedCalls(), [])

    def test_node(self) -> None:
        """A node whose admin is lost takes the new one, and its doors know it."""
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        lost = Token("a" * 16, bytes(32), "admin", name="lost")
        harness.submit(tokens.add(RangeResult(1, (), 0), lost))
        harness.settle()
        path = Path(self.mktemp())
        path.mkdir()
        (path / "journal").touch()
        text = admin_token.create(path)
        token = admin_token.read(path)
        assert token is not None
        TokenRecovery(harness.node.engine, harness.clock, path / FILE, token).start()
        harness.settle()
        found = harness.node.engine.access.find(text)
        assert found is not None
        self.assertEqual(found.role, "admin")
        self.assertFalse((path / FILE).exists())

"""The commands and options in the documents exist."""

import os
import re
import shutil
from pathlib import Path
from typing import Any

import click
from twisted.internet import reactor as installed_reactor
from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SkipTest, SynchronousTestCase, TestCase
from twisted.web.resource import Resource
from twisted.web.server import Site

from uring.cli.main import main
from uring.server.options import Options

ROOT = Path(__file__).parents[1]
reactor: Any = installed_reactor
_FENCE = re.compile(r"^( *)```.*?^\1```", re.MULTILINE | re.DOTALL)


def documents() -> list[Path]:
    """Return every Markdown file of the project."""
    return sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])


def prose(path: Path) -> str:
    """Return a document without its blocks of code."""
    return _FENCE.sub("", path.read_text("utf-8"))


class DocumentTests(SynchronousTestCase):
    def test_no_installation_by_name(self) -> None:
        """A package index could give users somebody else's package of this name."""
        by_name = re.compile(r"\b(install|add|uvx)\s+(-\S+\s+)*['\"]?uring(?![\w/-]|\.\w)")
        paths = [
            *documents(),
            *(ROOT / "src/uring/server/deployment").rglob("*.*"),
            *ROOT.glob("bin/*"),
        ]
        found = [
            path.name
            for path in paths
            if path.is_file() and by_name.search(path.read_text("utf-8"))
        ]
        self.assertEqual(found, [])

    def test_commands(self) -> None:
        """Every command of the client that a document shows is one that there is."""
        known = main.list_commands(click.Context(main))
        wrong = []
        for path in documents():
            whole = path.read_text("utf-8")
            blocks = [block[0] for block in _FENCE.finditer(whole)]
            text = "\n".join([*blocks, *re.findall(r"^    .*", prose(path), re.M)])
            for line in re.findall(r"^\s*(?:\$ )?uring ((?:-\S+ \S+ )*)(\w[\w-]*)", text, re.M):
                if line[1] not in known:
                    wrong.append(f"{path.name}: uring {line[1]}")
        self.assertEqual(wrong, [])

    def test_options(self) -> None:
        """Every option of a node that a document shows is one that there is."""
        options = Options()
        known = {name.rstrip("=") for name in options.longOpt} | {"pidfile", "log-format"}
        wrong = []
        for path in documents():
            for line in re.findall(
                r"twistd? (?:-n )?(?:--\S+ )*uring (.*)", path.read_text("utf-8")
            ):
                for name in re.findall(r"(?:^|\s)--([a-z][a-z-]*)", line.split("#")[0]):
                    if name not in known:
                        wrong.append(f"{path.name}: --{name}")
        self.assertEqual(wrong, [])


class BackupTests(TestCase):
    """The command that makes a backup with curl."""

    async def test_node_that_refuses(self) -> None:
        """If the node answers with an error, the command fails, and the last backup remains."""
        if shutil.which("curl") is None:
            raise SkipTest("curl is not installed")
        text = (ROOT / "docs/operations/backups.md").read_text("utf-8")
        (command,) = re.findall(r"\bcurl .*/backup\b.*", text)
        port = reactor.listenTCP(0, Site(Resource()), interface="127.0.0.1")
        self.addCleanup(port.stopListening)
        path = Path(self.mktemp())
        path.mkdir()
        (path / "today.backup").write_text("good")
        command = command.replace("127.0.0.1:8081", f"127.0.0.1:{port.getHost().port}")
        _, _, code = await getProcessOutputAndValue(
            "/bin/sh", ["-c", command], env=dict(os.environ), path=str(path)
        )
        self.assertNotEqual(code, 0)
        self.assertEqual((path / "today.backup").read_text(), "good")

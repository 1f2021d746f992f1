"""Follows the introductory pages in a fresh clone, with their own ports: ``tox -e tutorial``.

The terminals have nothing of this environment, except websocat and pip's settings.
"""

import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from twisted.internet.task import react
from twisted.trial.unittest import SkipTest

from contrib.cluster import require_free
from tests.manual import websocat
from tests.manual.pages import ROOT, blocks
from tests.manual.reader import Reader
from tests.support.browser import Browser
from tests.support.waiting import WAIT_SECONDS

INSTALLATION_SECONDS = 400.0
KEPT = ("PIP_", "SSL_", "REQUESTS_", "HTTP", "http", "PYTHON_KEYRING")
"""The beginnings of the variables that a machine may need to install packages."""
KILLS_A_NODE = "still-here"
"""A word in the block of the tutorial that kills the first node."""
SEQUENCES = [["README.md", "docs/daemon.md"], ["docs/tutorial.md"]]
"""The pages of each sequence are followed one after the other, in the same clone."""


async def look_at_dashboard(reactor: object) -> None:
    """Check that the dashboard of the second node shows the loss of the first one."""
    with tempfile.TemporaryDirectory() as directory:
        try:
            browser = Browser(reactor, Path(directory))
        except SkipTest as skipped:
            print(f"the dashboard is not checked: {skipped}")
            return
        try:
            page = await browser.open("http://127.0.0.1:8082/")
            await page.until_text("lost the leadership", "stopped responding", "2 of 3")
        finally:
            await browser.kill()


def prepare(home: Path) -> None:
    subprocess.run(["git", "clone", "--quiet", str(ROOT), str(home / "uring")], check=True)
    websocat.install(home / "tools")


def follow(page: str, home: Path) -> None:
    folder = home / "uring"
    environment = {
        "HOME": str(home),
        "URING_UP_DIR": str(home / "running"),
        "PATH": f"{home / 'tools'}:/usr/local/bin:/usr/bin:/bin",
        "LANG": "C.UTF-8",
        **{name: value for name, value in os.environ.items() if name.startswith(KEPT)},
    }
    began = time.monotonic()
    with closing(Reader(folder, environment, {})) as reader:
        reader.seconds = INSTALLATION_SECONDS
        for block in blocks((folder / page).read_text("utf-8")):
            reader.follow(block)
            print(f"{page}, after {time.monotonic() - began:.0f} s: {block.text.splitlines()[0]}")
            if KILLS_A_NODE in block.text and "kill" in block.text:
                # A reactor cannot run twice, and would take over the signals of this process.
                words = [sys.executable, "-m", __package__, "--dashboard"]
                subprocess.run(words, check=True, cwd=ROOT, timeout=WAIT_SECONDS)
        reader.finish()


def main() -> None:
    if sys.argv[1:] == ["--dashboard"]:
        react(look_at_dashboard)
    for pages in SEQUENCES:
        require_free("127.0.0.1", (8081, 8082, 8083))
        with tempfile.TemporaryDirectory(prefix="tutorial-") as home:
            prepare(Path(home))
            for page in pages:
                follow(page, Path(home))
        print(f"these pages work as printed: {', '.join(pages)}")


if __name__ == "__main__":
    main()

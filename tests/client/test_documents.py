"""The code in docs/guides/client.md runs against a real node, and the page leaves nothing out."""

import inspect
import os
import re
import sys
from pathlib import Path

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SynchronousTestCase

import uring.client.asyncio
import uring.client.sync
from tests.client import generate_sync
from tests.integration.base import ProcessTestCase
from tests.selection import slow
from uring.client import Client, Lock, WebSocketSession

DOCS = Path(__file__).parents[2] / "docs"
TEXT = (DOCS / "guides/client.md").read_text("utf-8")


class ExampleTests(ProcessTestCase):
    @slow
    async def test_code(self):
        """The three programs print their result, and the other blocks run one after the other."""
        address = (await self.shared(1)).servers[0].address
        text = re.sub(r"127\.0\.0\.1:808\d", address, TEXT)
        blocks = re.findall(r"^```python\n(.*?)^```", text, re.M | re.S)
        programs = [code for code in blocks if "import Client" in code]
        self.assertEqual([await self.output(code) for code in programs], ["boop\n"] * 3)
        parts = [code for code in blocks if code not in programs]
        self.assertGreater(len(parts), 8)
        head = f"from uring.client.sync import Client\nclient = Client({address!r})\n"
        self.assertIn("the key has changed", await self.output(head + "".join(parts)))

    async def output(self, code):
        out, err, exit_code = await getProcessOutputAndValue(
            sys.executable, ["-c", code], env=dict(os.environ), path=str(self.directory)
        )
        self.assertEqual((exit_code, err), (0, b""))
        return out.decode()


class CompletenessTests(SynchronousTestCase):
    def test_everything_is_there(self):
        """Every public class and function is named, and every call of a client, lock and socket."""
        others = (DOCS / name for name in ("guides/recipes.md", "guides/schedules.md"))
        text = TEXT + "".join(path.read_text("utf-8") for path in others)
        names = {*uring.client.asyncio.__all__, *uring.client.sync.__all__}
        for kind in (Client, Lock, WebSocketSession):
            names |= {name for name, _ in inspect.getmembers(kind) if not name.startswith("_")}
        names -= {"drop", "send", "text_received", "connection_lost"}
        self.assertEqual(
            [name for name in sorted(names) if not re.search(rf"\b{name}\b", text)], []
        )

    def test_blocking_classes(self):
        """They are up to date: otherwise, run ``python -m tests.client.generate_sync``."""

        def classes(source):
            return re.sub(r"[\s,'\"]", "", source[source.index("\nclass ") :])

        self.assertEqual(
            classes(generate_sync.TARGET.read_text()), classes(generate_sync.generate())
        )

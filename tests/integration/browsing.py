"""What tests of the dashboard share: a browser, and how to use the page."""

from __future__ import annotations

import json
from typing import Any

from tests.integration.base import ProcessTestCase
from tests.support.browser import Browser, Page, find_browser
from uring.client import Client

PHONE, DESKTOP = (390, 844), (1440, 900)


class BrowserTestCase(ProcessTestCase):
    """Looks at nodes with a browser that ends with the test."""

    def setUp(self) -> None:
        find_browser()
        super().setUp()

    async def opened(self, address: str) -> Page:
        """Return the dashboard of the node at ``address``."""
        browser = Browser(self.reactor, self.directory)
        self.addCleanup(browser.kill)
        page = await browser.open("about:blank")
        await page.look_like(*DESKTOP)
        await page.go(f"http://{address}/")
        return page

    def client(self, address: str, token: str | None = None) -> Client:
        """Return a client that is closed with the test."""
        client = Client(address, token=token)
        self.addCleanup(lambda: client.close())
        return client

    async def choose(self, page: Page, text: str) -> None:
        """Click the folder or key whose name contains ``text``."""
        entry = f"[...document.querySelectorAll('#keys button')].find((e) => e.title.includes({json.dumps(text)}))"  # noqa: E501
        await page.until(f"{entry} !== undefined")
        await page.evaluate(f"{entry}.click()")

    async def is_hidden(self, page: Page, name: str) -> Any:
        return await page.evaluate(f"document.getElementById({json.dumps(name)}).hidden")

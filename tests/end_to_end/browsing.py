"""Shared by the tests of the dashboard: a browser, and actions on the page."""

import json
from typing import Any

from twisted.internet.defer import Deferred

from tests.end_to_end.base import ProcessTestCase
from tests.support.browser import Page
from tests.support.shared_browser import BrowserLoan
from uring.client import Client, Lock

PHONE, DESKTOP = (390, 844), (1440, 900)
EVIL = "<img src=x onerror=document.title='owned'>"
KEY_CODES = {"Tab": 9, "Escape": 27, "Home": 36, "ArrowRight": 39}
NOTE_ERRORS = """
window.errors = [];
addEventListener("error", (event) => errors.push(event.error?.stack ?? event.message));
addEventListener("unhandledrejection", (event) => errors.push(event.reason?.stack));
"""
DELAY_REPLIES = """(pattern) => {
  const send = fetch, released = new Promise((resolve) => { window.releaseReplies = resolve; });
  window.delayedReplies = 0;
  window.fetch = async (path, options) => {
    const response = await send(path, options);
    if (new RegExp(pattern).test(`${options.method ?? "GET"} ${path}`)) {
      delayedReplies += 1;
      await released;
    }
    return response;
  };
}"""


class BrowserTestCase(ProcessTestCase):
    """Looks at nodes with a browser, whose pages are closed after the test."""

    checks_findings = True

    def setUp(self) -> None:
        super().setUp()
        self.browser = BrowserLoan(self.reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(self.browser.give_back()))

    async def opened(self, address: str, scheme: str = "http") -> Page:
        """Return the dashboard of the node at ``address``."""
        page = await self.browser.open("about:blank")
        await page.look_like(*DESKTOP)
        await page.command("Page.enable")
        await page.command("Page.addScriptToEvaluateOnNewDocument", source=NOTE_ERRORS)
        if scheme == "https":  # the browser does not know the tests' authority
            await page.command("Security.setIgnoreCertificateErrors", ignore=True)
        await page.go(f"{scheme}://{address}/")
        self.addCleanup(lambda: Deferred.fromCoroutine(self._check_errors(page)))
        return page

    async def _check_errors(self, page: Page) -> None:
        self.assertEqual(await page.evaluate("window.errors ?? []"), [])

    async def press(self, page: Page, *keys: str) -> None:
        """Press keys that type no text, such as Tab."""
        for key in keys:
            for kind in ("keyDown", "keyUp"):
                about = {"key": key, "code": key, "windowsVirtualKeyCode": KEY_CODES[key]}
                await page.command("Input.dispatchKeyEvent", type=kind, **about)

    async def delay_replies(self, page: Page, pattern: str) -> None:
        """Hold the replies to requests such as "GET /status" until ``releaseReplies()``."""
        await page.evaluate(f"({DELAY_REPLIES})({json.dumps(pattern)})")

    async def until_in(self, page: Page, selector: str, *parts: str) -> str:
        """Wait until an element shows all ``parts``; return all its text."""
        text = f"document.querySelector({json.dumps(selector)}).innerText"
        for part in parts:
            await page.until(f"{text}.includes({json.dumps(part)})")
        return str(await page.evaluate(text))

    async def until_names(self, page: Page, selector: str, names: list[str]) -> None:
        """Wait until the first column of the tables in an element shows exactly ``names``."""
        links = f"[...document.querySelectorAll('{selector} td:first-child')]"
        found = f"JSON.stringify({links}.map((each) => each.innerText))"
        await page.until(f"{found} === JSON.stringify({json.dumps(names)})")

    def client(self, address: str, token: str | None = None) -> Client:
        """Return a client that is closed with the test."""
        client = Client(address, token=token)
        self.addCleanup(lambda: client.close())
        return client

    async def held(self, lock: Lock) -> Lock:
        """Acquire a lock for the rest of the test."""
        await lock.acquire()
        self.addCleanup(lock.release)
        return lock

    async def choose(self, page: Page, text: str) -> None:
        """Click the folder or key whose name contains ``text``."""
        entry = f"[...document.querySelectorAll('#keys button')].find((e) => e.title.includes({json.dumps(text)}))"  # noqa: E501
        await page.until(f"{entry} !== undefined")
        await page.evaluate(f"{entry}.click()")

    async def is_hidden(self, page: Page, name: str) -> Any:
        return await page.evaluate(f"document.getElementById({json.dumps(name)}).hidden")

"""Visits a page in Chromium, each time as a new user, until a visit fails.

The arguments are the URL, the number of visits and a folder.  It prints why each visit has failed,
or null.  This is a program of its own, because ``Browser`` needs Twisted's reactor.
"""

import json
import sys
from pathlib import Path

from twisted.internet.task import react

from tests.support.browser import Browser, BrowserFailed
from tests.support.waiting import TimedOut

ANSWER_SECONDS = 20
# Gradio's page asks other hosts for fonts and scripts.
ONLY_LOOPBACK = "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
BUTTON = "[...document.querySelectorAll('button')].find(it => /louder/i.test(it.innerText))"


async def visit(browser, url):
    await browser.command("Storage.clearCookies")
    page = await browser.open(url)
    await page.until(f"Boolean({BUTTON})")
    for text in ("Hello!", "Hello!!", "Hello!!!"):
        await page.evaluate(f"{BUTTON}.click()")
        await page.until(f"document.body.innerText.includes('{text}')", ANSWER_SECONDS)
    # NiceGUI reloads the page until its socket happens to reach the right process.
    if await page.evaluate("performance.getEntriesByType('navigation')[0].type") == "reload":
        raise BrowserFailed("the page has reloaded itself")
    await page.command("Page.close")


async def main(reactor, url, visits, folder):
    browser = Browser(reactor, Path(folder), *ONLY_LOOPBACK)
    outcomes = []
    try:
        while len(outcomes) < int(visits) and not any(outcomes):
            try:
                outcomes.append(await visit(browser, url))
            except (BrowserFailed, TimedOut) as error:
                outcomes.append(str(error))
    finally:
        await browser.kill()
    print(json.dumps(outcomes))


if __name__ == "__main__":
    react(main, sys.argv[1:])

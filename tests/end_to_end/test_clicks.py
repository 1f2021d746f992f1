"""The tests' own clicks reach their element, even while a page is being redrawn."""

from urllib.parse import quote

from tests.end_to_end.browsing import BrowserTestCase
from tests.selection import slow

PAGE = """<!doctype html>
<style>button { width: 100%; height: 50px; }</style>
<button id="other" hidden onclick="clicks.push(id)"></button>
<button id="wanted" onclick="clicks.push(id)"></button>
<script>
const clicks = [];
const move = () => { other.hidden = false; };
</script>
"""


@slow
class ClickTests(BrowserTestCase):
    async def clicks_after(self, script):
        page = await self.browser.open(f"data:text/html,{quote(PAGE)}")
        await page.until("clicks.length === 0")
        await page.evaluate(script)
        await page.click("#wanted")
        return await page.evaluate("clicks")

    async def test_an_element_that_moves_after_it_was_located_gets_the_only_click(self):
        clicks = await self.clicks_after("wanted.scrollIntoView = () => queueMicrotask(move)")
        self.assertEqual(clicks, ["wanted"])

    async def test_an_element_that_moves_while_it_is_pressed_gets_the_only_click(self):
        clicks = await self.clicks_after("wanted.onmousedown = move")
        self.assertEqual(clicks, ["wanted"])

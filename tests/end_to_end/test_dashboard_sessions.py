"""Signing in to the dashboard, and what remains of a token once it is gone."""

import json

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.end_to_end.browsing import BrowserTestCase
from tests.selection import slow

EVERYTHING = """[location.href, document.documentElement.outerHTML,
  ...[...document.querySelectorAll("input, textarea")].map((each) => each.value)].join()"""


class SessionTestCase(BrowserTestCase):
    async def start(self):
        """Start a node with tokens, and return its dashboard."""
        self.node = (await self.formed(1)).servers[0]
        self.address = self.node.address
        self.token = (await self.client(self.address).add_token("admin"))["token"]
        self.admin = self.client(self.address, token=self.token)
        return await self.opened(self.address)

    async def sign_in(self, page, text):
        await page.type("#token", text)
        await page.press_enter()

    async def reload(self, page):
        await page.evaluate("window.isOld = true")
        await page.command("Page.reload")
        await page.until("!window.isOld")


@slow
class PastedTokenTests(SessionTestCase):
    def wrong_tokens(self):
        return [
            f"\N{LEFT DOUBLE QUOTATION MARK}{self.token}\N{RIGHT DOUBLE QUOTATION MARK}",
            f'"{self.token}"',
            f"{self.token[:20]}\N{HORIZONTAL ELLIPSIS}",
            "пароль",
            f"{self.token}\x7f",
            " \N{ZERO WIDTH SPACE}",
            self.token * 2000,
        ]

    def padded_tokens(self):
        first, rest = self.token[:30], self.token[30:]
        return [
            f"  {first}\r\n  {rest}\N{NO-BREAK SPACE}\n",
            f"\ufeff{first}\N{ZERO WIDTH SPACE}\N{SOFT HYPHEN}{rest}\N{LEFT-TO-RIGHT MARK}",
        ]

    async def test_a_mangled_token_is_called_wrong_and_the_form_stays_usable(self):
        page = await self.start()
        for text in self.wrong_tokens():
            await self.sign_in(page, text)
            await self.until_in(page, "#sign-in", "the token is wrong")
            await self.reload(page)
            await page.until_text("Signed out")
            self.assertNotIn("wrong", await page.text())
        await self.sign_in(page, self.token)
        await page.until_text("1 of 1")

    async def test_a_mangled_token_that_is_already_stored_leads_to_the_form(self):
        page = await self.start()
        for text in [*self.wrong_tokens(), f"{self.token}\0", "\ud800"]:
            await page.until_text("Signed out")
            await page.evaluate(f"sessionStorage.setItem('token', {json.dumps(text)})")
            await self.reload(page)
            await page.until_text("Signed out", "the token is wrong")

    async def test_spaces_line_breaks_and_invisible_characters_are_ignored(self):
        page = await self.start()
        for text in self.padded_tokens():
            await self.sign_in(page, text)
            await page.until_text("1 of 1")
            await page.evaluate(f"sessionStorage.setItem('token', {json.dumps(text)})")
            await self.reload(page)
            await page.until_text("1 of 1")
            await page.click("#sign-out")

    async def test_a_shared_link_survives_a_wrong_token(self):
        page = await self.start()
        await self.admin.timers("mail").set("welcome", after=3600)
        await page.go(f"http://{self.address}/#jobs?set=mail&timer=welcome")
        await self.sign_in(page, "wrong")
        await page.until_text("the token is wrong")
        await self.sign_in(page, self.token)
        await self.until_in(page, "#job", "welcome", "It runs")


@slow
class FormerTokenTests(SessionTestCase):
    async def read_secrets(self):
        """Return a page with "former-" in its panels, editor, log, address and delayed replies."""
        page = await self.start()
        self.former = await self.admin.add_token("write")
        await self.admin.put("former-key", "former-value")
        await self.admin.timers("former-set").set("former-timer", after=3600, data="former-data")
        await self.sign_in(page, self.former["token"])
        await self.choose(page, "former-key")
        await page.click("#live summary")
        await page.until_text("Watching for changes.")
        await self.admin.put("former-key", "former-change")
        await page.until_text("Put former-key = former-change")
        await page.evaluate("location.hash = '#jobs?set=former-set&timer=former-timer'")
        await page.until_text("former-data")
        await self.delay_replies(page, "GET /(kv|timers)")
        await page.until("delayedReplies > 0")
        return page

    async def check_that_another_token_sees_nothing(self, page):
        await page.until_text("Signed out")
        self.assertNotIn("former-", await page.evaluate(EVERYTHING))
        await self.sign_in(page, (await self.admin.add_token("read", "", ["public/"]))["token"])
        await self.until_in(page, "#keys", "public/")
        await page.evaluate("window.releaseReplies?.()")
        self.assertNotIn("former-", await page.evaluate(EVERYTHING))

    async def test_nothing_remains_of_a_removed_token(self):
        page = await self.read_secrets()
        await self.admin.remove_token(self.former["id"])
        await page.until_text("the token is wrong or was removed")
        await self.check_that_another_token_sees_nothing(page)

    async def test_nothing_remains_after_signing_out(self):
        page = await self.read_secrets()
        await page.click("#sign-out")
        await self.check_that_another_token_sees_nothing(page)

    async def test_nothing_remains_while_the_next_page_is_loading(self):
        page = await self.read_secrets()
        # This cancels the reload, so the page stays as it does while the node hangs.
        await page.evaluate(
            "navigation.onnavigate = (it) => it.destination.sameDocument || it.preventDefault()"
        )
        await page.evaluate("document.getElementById('sign-out').click()")
        await page.evaluate("releaseReplies(); new Promise((done) => setTimeout(done, 500))")
        self.assertNotIn("former-", await page.evaluate(EVERYTHING))

    async def test_a_page_that_the_back_button_revives_is_loaded_again(self):
        page = await self.read_secrets()
        await page.evaluate("window.isOld = true")
        await page.evaluate("dispatchEvent(new PageTransitionEvent('pageshow', {persisted: true}))")
        await page.until("!window.isOld")

    async def test_nothing_remains_of_the_time_before_the_first_token(self):
        address = (await self.formed(1)).servers[0].address
        client = self.client(address)
        await client.put("former-key", "former-value")
        page = await self.opened(address)
        await self.choose(page, "former-key")
        self.admin = self.client(address, token=(await client.add_token("admin"))["token"])
        await self.check_that_another_token_sees_nothing(page)


@slow
class SignInTests(SessionTestCase):
    async def test_signing_in_over_tls_shows_keys_and_their_changes(self):
        (port,) = free_ports(1)
        path = Authority.create(self.directory / "ca").issue("server", "localhost")
        files = f"certKey={path}:privateKey={path.with_suffix('.key')}"
        cluster = await self.formed(1, f"--http=ssl:{port}:interface=127.0.0.1:{files}")
        address = cluster.servers[0].address
        token = (await self.client(address).add_token("admin"))["token"]
        page = await self.opened(f"localhost:{port}", "https")
        await self.sign_in(page, token)
        await page.click("#live summary")
        await page.until_text("Watching for changes.")
        await self.client(address, token=token).put("beep", "boop")
        await page.until_text("Put beep = boop")
        await self.until_in(page, "#keys", "boop")

    async def test_another_machine_is_told_how_to_add_the_first_token(self):
        address = (await self.formed(1)).servers[0].address
        page = await self.opened(address)
        await page.until_text("1 of 1")
        await page.command("Network.enable")
        await page.command("Network.setExtraHTTPHeaders", headers={"X-Forwarded-For": "192.0.2.1"})
        text = await self.until_in(page, "#sign-in", "has no token yet", "token add admin --role")
        self.assertNotIn("Somebody with an admin token", text)
        token = (await self.client(address).add_token("admin"))["token"]
        text = await page.until_text("This cluster requires a token", "Somebody with an admin")
        self.assertNotIn("has no token yet", text)
        await self.sign_in(page, token)
        await page.until_text("1 of 1")

"""The dashboard in a real browser: how it looks, what can be done with it, what must not run."""

from base64 import b64encode

import treq

from contrib.cluster import free_ports
from tests.end_to_end.browsing import DESKTOP, EVIL, PHONE, BrowserTestCase
from tests.selection import slow

CONTRAST_MIN = 4.5
"""The contrast that WCAG 2 requires for texts at level AA."""
CONTRASTS = """(() => {
  const parse = (color) => {
    const found = color.match(/[0-9.]+/g).map(Number);
    return [...found.slice(0, 3), found[3] ?? 1];
  };
  const light = (color) => {
    const [r, g, b] = color.map((each) => {
      const part = each / 255;
      return part <= 0.03928 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4;
    });
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  };
  const behind = (element) => {
    for (let each = element; each; each = each.parentElement) {
      const [r, g, b, a] = parse(getComputedStyle(each).backgroundColor);
      if (a === 1) return [r, g, b];
    }
    return [255, 255, 255];
  };
  const found = [];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const { parentElement: parent, textContent: text } = texts.currentNode;
    if (!text.trim() || !parent.checkVisibility() || parent.closest("svg")) continue;
    const [one, other] = [light(parse(getComputedStyle(parent).color).slice(0, 3)), light(behind(parent))];
    const contrast = (Math.max(one, other) + 0.05) / (Math.min(one, other) + 0.05);
    found.push([contrast, text.trim()]);
  }
  return found.sort(([one], [other]) => one - other);
})()"""  # noqa: E501
WATCHING = "Watching for changes."


async def watch_keys(page) -> None:
    await page.click("#live summary")
    await page.until_text(WATCHING)


class PageTests(BrowserTestCase):
    """How the page looks."""

    @slow
    async def test_page(self) -> None:
        """Members, ring and keys are there, and whatever is markup stays a text."""
        name = f"Orders {EVIL}"[:60]
        cluster = await self.formed(2, "--cluster-name", name)
        client = self.client(cluster.servers[0].address)
        await client.put("beep", "boop")
        await client.put(EVIL, EVIL)
        await client.set_ring_size(8)
        for node in ("n1", EVIL[:20]):
            await client.add_ring_node(node)
        page = await self.opened(cluster.servers[1].address)
        addresses = [server.address for server in cluster.servers]
        await page.until_text("2 of 2", "node 1", "boop", "n1", name, *addresses)
        await page.until_text(EVIL, EVIL[:20])
        self.assertEqual(await page.evaluate("document.title"), name)
        self.assertEqual(await page.evaluate("document.images.length"), 0)
        self.assertEqual(await page.evaluate("document.querySelectorAll('#ring path').length"), 2)

    @slow
    async def test_nothing_from_elsewhere(self) -> None:
        """All that the page loads and asks comes from the node that it was loaded from."""
        cluster = await self.formed(1)
        page = await self.opened(cluster.servers[0].address)
        await page.until_text("1 of 1", "Nobody holds")
        names = await page.evaluate("performance.getEntriesByType('resource').map((e) => e.name)")
        self.assertGreater(len(names), 6, names)
        for name in names:
            self.assertTrue(name.startswith(f"http://{cluster.servers[0].address}/"), name)
        icon = await page.evaluate("document.querySelector('link[rel=icon]').href")
        self.assertTrue(icon.startswith("data:image/svg+xml,"))

    @slow
    async def test_phone_and_contrast(self) -> None:
        """Nothing sticks out, and texts have contrast, also while all panels are out of date."""
        cluster = await self.formed(2)
        client = self.client(cluster.servers[0].address)
        await client.put("a" * 80, "b" * 300)
        await self.held(client.lock("c" * 80, 600, value="d" * 80))
        about = {"worker": "f" * 60, "zone": "g" * 60, "value": "h" * 80, "ttl": 600}
        async with client.partitions("e" * 60, 8, **about):
            page = await self.opened(cluster.servers[0].address)
            await self.choose(page, "a" * 80)
            await page.click(".map")
            await page.until_text("All served", "c" * 80, "All leases belong to")
            await self.check_looks(page)
            await cluster.servers[1].die()
            await page.until_text("No quorum", "What to do", "State unknown")
            self.assertNotIn("All served", await page.text())
            for panel in ("#partitions", "#locks", "#leases", "#key-card"):
                await self.until_in(page, panel, "Out of date: no leader")
            await self.check_looks(page)
            cluster.servers[1].start()
            await page.until("!document.body.innerText.includes('Out of date')")

    async def check_looks(self, page) -> None:
        for size in (PHONE, DESKTOP):
            for dark in (False, True):
                await page.look_like(*size, dark=dark, mobile=size == PHONE)
                await page.until(f"document.documentElement.scrollWidth <= {size[0]}")
                contrasts = await page.evaluate(CONTRASTS)
                self.assertGreater(len(contrasts), 50)
                self.assertGreaterEqual(contrasts[0][0], CONTRAST_MIN, (dark, contrasts[:5]))
        back = "getComputedStyle(document.body).backgroundColor.match(/[0-9]+/g).map(Number)"
        self.assertLess(max(await page.evaluate(back)), 64)


@slow
class KeyTests(BrowserTestCase):
    """Folders and the editor."""

    async def test_edit(self) -> None:
        """A key that is typed in is stored; nobody's change is overwritten without being seen."""
        cluster = await self.formed(1)
        client = self.client(cluster.servers[0].address)
        page = await self.opened(cluster.servers[0].address)
        await page.until_text("There are no keys yet.")
        await watch_keys(page)
        await page.click("#new")
        await page.type("#key", "a/b c")
        await page.type("#value", "typed")
        await page.click("#save")
        await page.until_text("saved at", "Put a/b c = typed")
        self.assertEqual(await client.get("a/b c"), "typed")
        await page.type("#value", " again")
        await client.put("a/b c", "changed elsewhere")
        await page.click("#save")
        await page.until_text("Somebody else has changed this key", "changed elsewhere")
        self.assertEqual(await client.get("a/b c"), "changed elsewhere")
        await page.click("#keep")
        await page.until_text("saved at")
        found = await client.get("a/b c")
        self.assertIn("typed", found or "")
        self.assertIn("again", found or "")
        await page.click("#remove")
        await page.until_text("Really delete?")
        self.assertEqual(await client.get("a/b c"), found)
        await page.click("#remove")
        await page.until_text("deleted at")
        self.assertIsNone(await client.get("a/b c"))

    async def test_the_live_view_says_when_it_misses_changes(self) -> None:
        cluster = await self.formed(2)
        page = await self.opened(cluster.servers[0].address)
        await watch_keys(page)
        # First the connection is lost, and then only the quorum.
        for server in cluster.servers:
            await server.die()
            await self.until_in(page, "#live", "Connecting.")
            server.start()
            await page.until_text(WATCHING)

    async def test_change_of_an_open_key(self) -> None:
        """The editor follows changes as long as there is nothing in it to lose."""
        cluster = await self.formed(1)
        client = self.client(cluster.servers[0].address)
        await client.put("a", "1")
        page = await self.opened(cluster.servers[0].address)
        await self.choose(page, "a")
        await page.until("document.getElementById('value').value === '1'")
        await client.put("a", "2")
        await page.until("document.getElementById('value').value === '2'")
        await page.type("#value", "mine")
        await client.put("a", "3")
        await page.until_text("Somebody else has changed this key")
        self.assertIn("mine", await page.evaluate("document.getElementById('value').value"))

    async def test_lease_of_a_key(self) -> None:
        """An edit leaves a key on its lease: it still goes when the lease ends."""
        cluster = await self.formed(1)
        client = self.client(cluster.servers[0].address)
        lease = await client.grant(600)
        await client.put("a", "1", lease=lease)
        page = await self.opened(cluster.servers[0].address)
        await self.choose(page, "a")
        await page.until_text(f"lease {lease}")
        await page.type("#value", "2")
        await page.click("#save")
        await page.until_text("saved at")
        self.assertEqual(await client.lease_keys(lease), ["a"])

    async def test_line_ends(self) -> None:
        """An edit keeps the line ends of a value, which cannot be edited if they are mixed."""
        cluster = await self.formed(1)
        client = self.client(cluster.servers[0].address)
        await client.put("dos", "1\r\n2\r\n")
        await client.put("mixed", "1\r\n2\n")
        page = await self.opened(cluster.servers[0].address)
        await self.choose(page, "dos")
        await page.type("#value", "typed")
        await page.click("#save")
        await page.until_text("saved at")
        found = await client.get("dos") or ""
        self.assertEqual(found.replace("typed", ""), "1\r\n2\r\n")
        await self.choose(page, "mixed")
        await page.until_text("its line endings are mixed")
        self.assertTrue(await page.evaluate("document.getElementById('save').disabled"))

    async def test_keys_that_are_not_text(self) -> None:
        """Keys of etcd's clients that are not UTF-8 are listed, also those of leases."""
        (port,) = free_ports(1)
        cluster = await self.formed(1, f"--etcd=127.0.0.1:{port}")
        lease = await self.client(cluster.servers[0].address).grant(600)
        page = await self.opened(cluster.servers[0].address)
        await page.until_text("There are no keys yet.", f"lease {lease}")
        await watch_keys(page)
        for key in (b"\xfe/b", b"\xff"):
            put = {"key": b64encode(key).decode(), "value": "MQ==", "lease": lease}
            await treq.post(f"http://127.0.0.1:{port}/v3/kv/put", json=put, persistent=False)
        await page.until_text("Put base64 /w== = 1")
        await page.until("document.querySelectorAll('#keys li').length === 2")
        await page.until_text("base64 /i9i and 1 more")

    async def test_folders(self) -> None:
        """Keys are listed level by level, and page by page."""
        cluster = await self.formed(1)
        client = self.client(cluster.servers[0].address)
        for number in range(60):
            await client.put(f"many/{number:02}/x", "1")
        await client.put("many/last", "here")
        page = await self.opened(cluster.servers[0].address)
        count = "document.querySelectorAll('#keys li').length"
        await self.choose(page, "many/")
        await page.until(f"{count} === 50")
        await page.click("#more")
        await page.until(f"{count} === 11")
        await page.until_text("last", "59/")
        await page.click("#back")
        await page.until(f"{count} === 50")
        await page.type("#prefix", "la")
        await page.until(f"{count} === 1")
        await self.choose(page, "last")
        await page.until("document.getElementById('value').value === 'here'")


@slow
class TokenTests(BrowserTestCase):
    """Where tokens are needed."""

    async def test_sign_in(self) -> None:
        """The page asks for a token; with a right one everything is there, until one signs out."""
        cluster = await self.formed(1, "--cluster-name", "Orders")
        address = cluster.servers[0].address
        client = self.client(address)
        await client.put("beep", "boop")
        page = await self.opened(address)
        await page.until_text("boop")
        self.assertTrue(await self.is_hidden(page, "sign-in"))
        token = (await client.add_token("admin"))["token"]
        await page.go(f"http://{address}/")
        await page.until_text("Sign in", "Orders")
        self.assertNotIn("boop", await page.text())
        await page.type("#token", "wrong")
        await page.press_enter()
        await page.until_text("the token is wrong or was removed")
        self.assertNotIn("boop", await page.text())
        await page.type("#token", token)
        await page.press_enter()
        await page.until_text("1 of 1", "boop")
        self.assertTrue(await self.is_hidden(page, "sign-in"))
        # The WebSocket has shown it, too: changes arrive.
        await watch_keys(page)
        await self.client(address, token=token).put("snot", "badger")
        await page.until_text("Put snot = badger")
        self.assertNotIn(token, await page.html())
        await page.click("#sign-out")
        await page.until_text("Signed out")
        self.assertNotIn("boop", await page.text())

    async def test_removed_node(self) -> None:
        """The page of a node that was removed says so, and where to go, whoever looks."""
        cluster = await self.formed(2)
        first, second = (server.address for server in cluster.servers)
        token = (await self.client(first).add_token("admin"))["token"]
        await self.client(first, token=token).remove_member(2)
        page = await self.opened(second)
        await page.until_text(f"node 2 is not a member of the cluster any more; ask {first}")

    async def test_prefixes(self) -> None:
        """A token with prefixes is shown where its keys are, and what it cannot see or do."""
        cluster = await self.formed(1)
        address = cluster.servers[0].address
        admin = (await self.client(address).add_token("admin"))["token"]
        client = self.client(address, token=admin)
        await client.put("app/a", "mine")
        await client.put("other", "not mine")
        for name in ("app/job", "other-job"):
            await self.held(client.lock(name, 600))
        token = (await client.add_token("read", "app", ["app/"]))["token"]
        page = await self.opened(address)
        await page.until_text("Sign in")
        await page.type("#token", token)
        await page.press_enter()
        await self.choose(page, "app/")
        await page.until_text("mine")
        self.assertNotIn("other", await page.evaluate("document.getElementById('keys').innerText"))
        await self.until_in(page, "#partitions", "This token does not give access")
        self.assertNotIn("other-job", await self.until_in(page, "#locks", "app/job"))
        await page.click("#lock-list button[aria-disabled]")
        await self.until_in(page, "#toast", "This token can only read.")
        await self.until_in(page, "#leases", "This token gives access to none of them.")
        await page.click("#live summary")
        self.assertIn("app/", await self.until_in(page, "#live", "Changes cannot be shown"))
        await client.break_lock("app/job")
        await self.until_in(page, "#locks", "Nobody holds a lock that this token gives access to.")

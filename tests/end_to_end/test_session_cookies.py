"""A ``SessionRouter``'s cookie in Chromium.  To it, localhost and 127.0.0.1 are two sites."""

from pathlib import Path
from urllib.parse import urlencode

from tests.end_to_end.browsing import BrowserTestCase
from tests.selection import slow
from tests.support.asgi_servers import AsgiServer, require_modules
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.core.recipes.routers import workers_prefix
from uring.testing import fresh_node

REQUESTS = 20
"""Without a cookie, one in a million of such series would stay on one of two workers."""
FRAME = """<script>
async function visit() {
  const pages = new Set();
  for (let i = 0; i < %d; i++) pages.add(await (await fetch("/", {method: "POST"})).text());
  parent.postMessage([...pages], "*");
}
visit();
</script>"""


@slow
class CookieTests(BrowserTestCase):
    checks_findings = False

    def start_workers(self, samesite):
        """Return the port of one of two workers."""
        require_modules("uvicorn")
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        endpoint = self.enterContext(fresh_node()).endpoint
        variables = {"URING_ENDPOINTS": endpoint, "SAMESITE": samesite}
        target = f"{__package__}.visits:app"
        servers = [self.enterContext(AsgiServer(directory, it, target, **variables)) for it in "ab"]
        with Client(endpoint) as client:
            wait_until(lambda: len(client.page(workers_prefix("visits")).items) == 2, "both joins")
        for server in servers:
            server.wait_until_listening()
        return servers[0].port

    async def test_a_session_survives_a_return_by_another_sites_post(self):
        port = self.start_workers("lax")
        own = f"http://localhost:{port}/"
        page = await self.browser.open(own)
        await page.until_text("served by")

        async def cookies():
            found = await page.command("Network.getCookies", urls=[own])
            return [each["value"] for each in found["cookies"]]

        before = await cookies()
        form = f'<form method="post" action="{own}?html=returned"><button>Pay</button></form>'
        await page.go(f"http://127.0.0.1:{port}/?{urlencode({'html': form})}")
        await page.click("button")
        await page.until_text("returned")
        self.assertEqual((len(before), await cookies()), (1, before))

    async def test_with_samesite_none_a_session_works_in_another_sites_frame(self):
        port = self.start_workers("none")
        frame = f"http://localhost:{port}/?{urlencode({'html': FRAME % REQUESTS})}"
        outer = f'<script>onmessage = (it) => pages = it.data</script><iframe src="{frame}">'
        page = await self.browser.open(f"http://127.0.0.1:{port}/?{urlencode({'html': outer})}")
        self.assertEqual(len(await page.until("window.pages")), 1)

"""The dashboard leads an operator to the set of timers that is in trouble, and steers it."""

from tests.end_to_end.browsing import EVIL, PHONE, BrowserTestCase
from tests.selection import slow
from tests.support.job_keys import call_keys, given_up_keys, timer_keys
from uring.core.recipes.transactions import put_op

CANCEL = "#job-timer-list [aria-label^='Cancel']"
GIVEN_UP = {"error": "OSError: no route", "failed": True, "attempts": 1}
REFUSE_STATE = """(() => {
  const send = fetch;
  window.bodies = [];
  window.fetch = (path, options) => {
    if (!path.endsWith("/cancel-many")) return send(path, options);
    const body = JSON.parse(options.body);
    bodies.push(body);
    if (!body.state) return send(path, options);
    return new Response('{"detail": "unknown field `state`"}', { status: 400 });
  };
})()"""
"""Makes the node answer like one that is too old to cancel by state."""
TRACEBACK = """Traceback (most recent call last):
  File "/env/site-packages/shop/jobs.py", line 3, in deliver
    post(run)
  File "/env/site-packages/shop/hooks.py", line 9, in post
    httpx.post(url)
  File "/env/site-packages/httpx/_api.py", line 1, in post
    return request()
           ^^^^^^^^^
  File "/usr/lib/python3.11/socket.py", line 2, in connect
    raise error
OSError: no route
"""
MEASURE_LINK = """(() => {
  const link = document.querySelector("#job-timer-list td a");
  if (!link?.offsetHeight) return null;
  link.scrollIntoView({ block: "center" });
  const { x, top, bottom, height } = link.getBoundingClientRect();
  const misses = [];
  for (let y = Math.floor(top) + 1; y < Math.floor(bottom); y++) {
    if (document.elementFromPoint(x + 5, y) !== link) misses.push(y);
  }
  return { height, misses };
})()"""


@slow
class SetPageTests(BrowserTestCase):
    async def start_node(self):
        self.address = (await self.formed(1)).servers[0].address
        self.node = self.client(self.address)

    async def store(self, *all_keys):
        for keys in all_keys:
            await self.node.txn(then=[put_op(*each) for each in keys.items()])

    async def confirm(self, page, *parts):
        await page.until("document.getElementById('confirm').open")
        await self.until_in(page, "#confirm", *parts)
        await page.click("#confirm-yes")

    async def waiting(self, set_name):
        return {each.name for each in await self.node.timers(set_name).list()}

    async def test_set_and_timer_show_calls_of_on_give_up(self):
        await self.start_node()
        failing = call_keys("hooks", "a", -600, call_id="other", attempts=2, error="KeyError: 7")
        await self.store(given_up_keys("hooks", "a", 60), failing)
        page = await self.opened(self.address)
        await page.until_text("2 calls of on_give_up are pending. 1 is failing.")
        await page.click("#timer-list a")
        await self.until_in(page, "#set-notices", "no worker has the callback")
        await page.click("#set-notices a")
        await self.until_in(page, "#job-body", "It should have started", "failing: KeyError: 7")

    async def test_an_incident_is_handled_in_at_most_eight_clicks(self):
        await self.start_node()
        for number in range(19):
            await self.node.timers(f"set-{number}").set("later", after=3600)
        await self.store(timer_keys("set-3", "slightly late", -60))
        hooks = self.node.timers("webhooks")
        doomed = [f"tenant/7/{number}" for number in range(450)]
        await hooks.set_many({name: {"after": 3600} for name in doomed})
        await self.store(timer_keys("webhooks", "tenant/70/1", -900))
        page = await self.opened(self.address)
        await page.evaluate("window.clicks = 0; addEventListener('click', () => clicks++)")

        await self.until_in(page, "#timer-list", "webhooks", "Late by up to 15 min")
        await page.click("#timer-list li:first-child a")
        await page.click("#set-actions [aria-label='Pause webhooks']")
        await self.confirm(page, "Pause the timers of webhooks?", "Back")
        await self.until_in(page, "#one-set", "This set was paused at", "1 due timer waits")
        await page.type("#job-search", "tenant/7/")
        await page.click(CANCEL)
        await self.confirm(page, "Cancel 450 timers of webhooks", "tenant/7/", "outbox")
        await self.until_in(page, "#toast", "450 timers are cancelled.")
        await page.click("#set-actions [aria-label='Resume webhooks']")
        await self.until_in(page, "#one-set", "Late by up to")

        self.assertLessEqual(await page.evaluate("clicks"), 8)
        self.assertEqual(await self.waiting("webhooks"), {"tenant/70/1"})

    async def test_only_a_confirmation_cancels_the_timers_of_a_key(self):
        await self.start_node()
        await self.store(
            timer_keys("mail", "a", 60, concurrency_key=EVIL), timer_keys("mail", "b", 60)
        )
        page = await self.opened(self.address)
        await page.look_like(*PHONE)
        await page.evaluate("location.hash = '#jobs?set=mail'")
        await page.click(CANCEL)
        await self.until_in(page, "#confirm", "Cancel 2 timers", "all timers of the set", "Back")
        await page.click("#confirm-no")
        await page.type("#job-key", EVIL)
        await self.until_names(page, "#job-timer-list", ["a"])
        await page.click(CANCEL)
        await self.confirm(page, "Cancel 1 timer of mail", EVIL)
        await self.until_in(page, "#toast", "1 timer is cancelled.")
        self.assertEqual(await self.waiting("mail"), {"b"})
        await self.until_in(page, "#job-timer-list", "No timer matches.")
        self.assertEqual(await page.evaluate("document.images.length"), 0)
        self.assertEqual(await page.evaluate("document.documentElement.scrollWidth"), PHONE[0])

    async def test_cancelling_after_a_search_spares_the_other_timers(self):
        await self.start_node()
        await self.store(timer_keys("mail", "a/1", 60), timer_keys("mail", "b/1", 60))
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs?set=mail'")
        await self.until_in(page, "#job-timer-list", "b/1")
        await page.type("#job-search", "a/")
        await page.until("!document.getElementById('job-timer-list').innerText.includes('b/1')")
        await page.click(CANCEL)
        await self.confirm(page, "of mail")
        await self.until_in(page, "#toast", "cancelled.")
        self.assertEqual(await self.waiting("mail"), {"b/1"})

    async def test_a_backlog_is_listed_and_cancelled_without_the_other_timers_of_its_key(self):
        await self.start_node()
        backlog = [f"hook/{number:03}" for number in range(250)]
        tenant = {"concurrency_key": "tenant/7"}
        await self.node.timers("mail").set_many({name: {"after": 0, **tenant} for name in backlog})
        await self.store(
            timer_keys("mail", "broken", -60, **tenant, **GIVEN_UP),
            timer_keys("mail", "digest", -60, every=3_600_000, **tenant),
            timer_keys("mail", "renewal", 3600, **tenant),
            timer_keys("mail", "another", -60, concurrency_key="tenant/70"),
        )
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs'")
        await self.until_in(page, "#job-timer-list", "hook/000")
        await page.click("[aria-label='Show due timers with the key tenant/7']")
        await self.until_names(page, "#job-timer-list", backlog[:50])
        await page.click(CANCEL)
        await self.confirm(page, "Cancel 250 due timers of mail", "tenant/7")
        await self.until_in(page, "#toast", "250 timers are cancelled.")
        self.assertEqual(await self.waiting("mail"), {"another", "broken", "digest", "renewal"})
        await page.click("#job-states [value='']")
        await self.until_names(page, "#job-timer-list", ["broken", "digest", "renewal"])

    async def test_cancelling_given_up_timers_spares_the_others(self):
        await self.start_node()
        await self.store(
            timer_keys("mail", "hopeless", -60, **GIVEN_UP),
            timer_keys("mail", "hopeful", 600, error="OSError: no route", attempts=1),
            timer_keys("mail", "late", -60),
        )
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs?show=timers&state=given_up'")
        await self.until_names(page, "#job-timer-list", ["hopeless"])
        await page.click(CANCEL)
        await self.confirm(page, "Cancel 1 given-up timer of mail?")
        await self.until_in(page, "#toast", "1 timer is cancelled.")
        self.assertEqual(await self.waiting("mail"), {"hopeful", "late"})

    async def test_no_bulk_action_is_offered_that_would_ignore_a_filter(self):
        await self.start_node()
        failure = {"error": "OSError: no route", "attempts": 1, "concurrency_key": "k"}
        await self.store(
            timer_keys("mail", "a/1", -600, **failure), timer_keys("mail", "a/2", 600, **failure)
        )
        page = await self.opened(self.address)
        buttons = "[...document.querySelectorAll('.found .head button')].map((e) => e.innerText)"
        for filters, expected in {
            "q=a/": ["Retry matching failed", "Cancel timers …"],
            "q=a/&key=k": ["Cancel timers …"],
            "q=a/&state=due": ["Cancel due timers …"],
            "q=a/&state=waiting": [],
            "q=a/&within=1": [],
            "q=/1": [],
            "state=late": [],
            "state=retrying": [],
            "state=failed": ["Retry all failed"],
            "state=failed&key=k": [],
        }.items():
            await page.evaluate("location.hash = '#jobs?set=mail&q=nothing'")
            await self.until_in(page, "#job-timer-list", "No timer matches.")
            await page.evaluate(f"location.hash = '#jobs?set=mail&{filters}'")
            await self.until_in(page, "#job-timer-list", "a/1")
            self.assertEqual(await page.evaluate(buttons), expected, filters)

    async def test_a_refused_filter_is_reported_and_never_dropped(self):
        await self.start_node()
        await self.store(timer_keys("mail", "a", -60))
        page = await self.opened(self.address)
        await page.evaluate(REFUSE_STATE)
        await page.evaluate("location.hash = '#jobs?show=timers&state=due'")
        await page.click(CANCEL)
        await self.until_in(page, "#toast", "Not done: unknown field `state`")
        self.assertEqual(await page.evaluate("bodies.map((each) => each.state)"), ["due"])
        self.assertEqual(await self.waiting("mail"), {"a"})

    async def test_the_counts_of_a_set_tell_retrying_timers_from_given_up_ones(self):
        await self.start_node()
        failure = {"error": "OSError: no route", "attempts": 1}
        await self.store(
            timer_keys("mail", "hopeful", 600, **failure),
            timer_keys("mail", "hopeless", -60, failed=True, **failure),
        )
        page = await self.opened(self.address)
        await self.until_in(page, "#timers", "hopeful is retrying: ", "hopeless was given up: ")
        await page.evaluate("location.hash = '#jobs'")
        await page.click("[aria-label='1 given up in mail']")
        await page.until("!document.getElementById('job-timer-list').innerText.includes('hopeful')")
        await self.until_in(page, "#job-timer-list", "hopeless", "given up")
        await page.click("#job-states [value=retrying]")
        self.assertNotIn("hopeless", await self.until_in(page, "#job-timer-list", "hopeful"))

    async def test_a_link_that_wraps_takes_clicks_between_its_lines(self):
        await self.start_node()
        await self.store(
            timer_keys("mail", "customer/17/subscription/2f6c1e0a-77b4-4d0e/renewal", 60)
        )
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs?set=mail'")
        # One script, because the page moves the link when the charts above it have loaded.
        found = await page.until(MEASURE_LINK)
        self.assertGreater(found["height"], 30)
        self.assertEqual(found["misses"], [])

    async def test_a_set_opens_at_the_top_of_its_page(self):
        await self.start_node()
        await self.store(*(timer_keys(f"set-{number}", "a", 3600) for number in range(10)))
        page = await self.opened(self.address)
        await page.look_like(*PHONE)
        await page.evaluate("location.hash = '#jobs'")
        await page.click("#job-sets [data-key=set-9] a")
        await page.until("document.activeElement.id === 'h-set' && scrollY === 0")

    async def test_a_dialog_that_is_reopened_immediately_still_confirms(self):
        await self.start_node()
        await self.store(timer_keys("mail", "a", 3600))
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs?set=mail'")
        await page.click("#set-actions button")
        await page.evaluate(
            "document.getElementById('confirm-no').click();"
            "document.querySelector('#set-actions button').click();"
            "new Promise((done) => requestAnimationFrame(() => setTimeout(done)))"
        )
        await self.confirm(page)
        await self.until_in(page, "#toast", "mail is paused.")

    async def test_a_read_token_cannot_steer_a_set(self):
        await self.start_node()
        await self.store(timer_keys("mail", "a", 60))
        admin = self.client(self.address, token=(await self.node.add_token("admin"))["token"])
        token = (await admin.add_token("read", "viewer"))["token"]
        page = await self.opened(self.address)
        await page.until_text("Sign in")
        await page.type("#token", token)
        await page.press_enter()
        await page.evaluate("location.hash = '#jobs?set=mail'")
        await page.until("document.querySelector('#set-actions [aria-disabled]') !== null")
        await page.until("document.querySelector('.found .head [aria-disabled]') !== null")

    async def test_a_misspelt_set_is_reported_and_the_badge_leads_to_the_problem(self):
        await self.start_node()
        await self.store(timer_keys("webhooks", "a", -600))
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs?set=webhoks'")
        await self.until_in(page, "#set-missing", "webhoks", "webhooks")
        await page.click("#health button")
        await page.until("document.activeElement.id === 'timers'")

    async def test_a_timer_shows_its_own_frames_and_folds_those_of_libraries(self):
        await self.start_node()
        failure = {"error": "OSError: no route", "traceback": TRACEBACK, "attempts": 1}
        await self.store(timer_keys("mail", "a", 60, snoozes=2, **failure))
        page = await self.opened(self.address)
        await page.evaluate("location.hash = '#jobs?set=mail&timer=a'")
        text = await page.until_text("shop/hooks.py", "[2 frames of libraries]")
        self.assertNotIn("_api.py", text)
        self.assertIn("Snoozes\n2", text)
        await page.click("#job summary")
        await self.until_in(page, "#job", "httpx/_api.py")

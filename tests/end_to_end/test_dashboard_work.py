"""The dashboard shows partitions, schedules and locks, and lets an operator steer them."""

from twisted.internet.defer import Deferred

from tests.end_to_end.browsing import DESKTOP, EVIL, PHONE, BrowserTestCase
from tests.selection import slow
from tests.support.job_keys import crashing_schedule, timer_keys

FOCUSED = "document.activeElement.getAttribute('aria-label')"
PIXELS = "document.querySelector('.map canvas').toDataURL()"
TIMES_OF_A_MOVE = """(async () => {
  const script = document.querySelector("script[type=module]").src;
  const { moveList } = await import(new URL("partition_history.js", script));
  const moves = [{ at: Date.now() / 1000, reason: "join", count: 2, ranges: [], from: [], to: [] }];
  return [0, 5].map((age) => moveList({ moves, now: moves[0].at + age }).textContent);
})()"""


@slow
class WorkTests(BrowserTestCase):
    async def test_partitions(self):
        """A partition is paused with the keyboard, a worker is drained, and a wait is ended."""
        address = (await self.formed(1)).servers[0].address
        client, name = self.client(address), EVIL[:20]
        page = await self.opened(address)

        async def found():
            return (await client.all_partitions())[0]

        async with client.partitions("mail", 12, worker=name, grace=600):
            await self.until_in(page, ".set", "12 partitions", "All served", name, "pid")
            bottom = "document.querySelector('.workers').getBoundingClientRect().bottom"
            self.assertLess(await page.evaluate(bottom), DESKTOP[1])
            self.assertEqual(await page.evaluate("document.images.length"), 0)
            served = await page.evaluate(PIXELS)
            self.assertEqual(*await page.evaluate(TIMES_OF_A_MOVE))  # however old the answer is

            await page.evaluate("document.querySelector('.map').focus()")
            await self.press(page, "Home", "ArrowRight", "ArrowRight", "Tab", "Tab")
            await page.press_enter()
            await page.until_text("Pause partition 2 of mail?")
            await self.press(page, "Tab")
            await page.press_enter()
            await page.until_text("Partition 2 is paused.", "11 of 12 served")
            self.assertEqual((await found())["paused"], [[2, 2]])
            self.assertNotEqual(await page.evaluate(PIXELS), served)
            self.assertEqual(await page.evaluate(FOCUSED), "Resume partition 2")
            await page.press_enter()
            await page.until_text("All served")

            await page.click("[aria-label^='Drain worker']")
            await page.click("#confirm-yes")
            await self.until_in(page, ".workers", "drain", "Undrain")
            await page.click("[aria-label^='Undrain worker']")
            await self.until_in(page, ".workers", "Drain")
            await page.until_text("All served")
        await page.until_text(f"they wait for {name} to start again")
        await page.click("[aria-label^='End the wait']")
        await page.click("#confirm-yes")
        await page.until_text("no worker is running")
        self.assertEqual((await found())["waits_for"], [])

    async def test_steer_a_schedule(self):
        """A schedule is triggered, paused and resumed.  Its runs are listed with their errors."""
        address = (await self.formed(1)).servers[0].address
        client, outcomes = self.client(address), [None, ValueError(EVIL)]

        async def job(run):
            await run.wait_lost(0.2)
            if error := outcomes.pop():
                raise error

        client.schedule("shop/100% nightly", cron="0 3 1 1 *").start(job)
        page = await self.opened(address)
        await page.click("[aria-label='Last runs of shop/100% nightly']")
        await page.until_text("No run has finished yet.")
        for count in (1, 2):
            await page.click("#job [aria-label^='Run now']")
            await page.click("#confirm-yes")
            await page.until(f"document.querySelectorAll('.runs li').length === {count}")
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)
        newer, older = await page.evaluate(
            "[...document.querySelectorAll('.runs li')].map((each) => each.innerText)"
        )
        self.assertRegex(newer, r"\d (ms|s)$")
        self.assertIn(f"ValueError: {EVIL}", older)
        self.assertIn("raise error", older)
        chart = await page.evaluate("document.querySelector('#job .chart').ariaLabel")
        self.assertIn("2 attempts, of which 1 failed", chart)
        self.assertEqual(await page.evaluate("document.images.length"), 0)

        await page.evaluate("history.back()")
        await page.click("[aria-label^='Pause shop']")
        await page.click("#confirm-yes")
        await self.until_in(page, "#schedules", "paused", "Resume")
        self.assertTrue((await client.all_schedules())[0]["paused"])
        await page.click("[aria-label^='Resume shop']")
        await self.until_in(page, "#schedules", "next in", "Pause")

    async def test_bad_jobs_on_a_phone(self):
        """Jobs with problems are named, timers are counted, and no remedy is cut off."""
        cluster = await self.formed(2)
        client = self.client(cluster.servers[0].address)
        keys = crashing_schedule("export", 3) | timer_keys("mail", "soon", 3600)
        keys |= timer_keys("mail", "late", -300) | timer_keys("mail", "also late", -60)
        keys |= timer_keys("mail", EVIL, -600, error="OSError: no route", failed=True)
        for key, value in keys.items():
            await client.put(key, value)
        page = await self.opened(cluster.servers[0].address)
        await page.look_like(*PHONE)
        await self.until_in(page, "#schedules", "export", "3 attempts in a row", "next attempt in")
        text = await self.until_in(page, "#timers", f"{EVIL} was given up: OSError: no route")
        self.assertIn("3 waiting 0 running 2 late 0 retrying 1 given up", " ".join(text.split()))
        self.assertIn("Late by up to 5 min: no worker runs them.", text)
        await self.until_in(page, "#health", "3 problems")
        self.assertEqual(await page.evaluate("document.documentElement.scrollWidth"), PHONE[0])
        await cluster.servers[1].stop(signal_name="KILL")
        await page.until("document.querySelector('.finding[open] code')?.offsetHeight > 60")
        cut = "[...document.querySelectorAll('.command *')].filter((e) => e.scrollHeight > e.clientHeight)"  # noqa: E501
        self.assertEqual(await page.evaluate(f"{cut}.length"), 0)

    async def test_locks_and_schedules(self):
        """A lock is broken only after a confirmation.  Workers and schedules are no locks."""
        address = (await self.formed(1)).servers[0].address
        client = self.client(address)
        first = await self.held(client.lock("jobs", 600, value="anna\u202e"))
        second = client.lock("jobs", 600, value="berta")
        self.addCleanup(second.release)
        acquired = Deferred.fromCoroutine(second.acquire())

        async def idle(run):
            pass

        schedule = client.schedule("nightly", cron="0 3 1 1 *")
        running = Deferred.fromCoroutine(schedule.run(idle))
        async with client.partitions("mail", 4):
            page = await self.opened(address)
            await self.until_in(page, "#schedules", "nightly", "0 3 1 1 *", "1 process", "next in")
            await self.until_in(page, "#locks", "1 held", "anna\\u202e", "1 waiting: berta")
            await self.until_in(page, "#leases", "All leases belong to workers, locks or schedules")
        schedule.stop()
        await running
        await page.click("[aria-label^='Break jobs']")
        await self.press(page, "Escape")
        await page.until("!document.getElementById('confirm').open")
        self.assertEqual((await client.lock_queue("jobs"))["holders"][0]["token"], first.token)
        await page.press_enter()
        await page.click("#confirm-yes")
        await acquired
        await page.until("!document.getElementById('locks').innerText.includes('anna')")

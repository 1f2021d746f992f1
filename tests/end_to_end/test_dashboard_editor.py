"""The dashboard's key editor, when replies are late or lost and its user is quick."""

import json

import treq

from tests.end_to_end.browsing import DESKTOP, PHONE, BrowserTestCase
from tests.selection import slow
from uring.client import put_op
from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX

WRITES = "POST /txn"
LOSE_NEXT_REPLY = """(reply) => {
  const send = fetch;
  window.fetch = async (path, options) => {
    if (path !== "/txn") return send(path, options);
    window.fetch = send;
    await send(path, options);
    return reply();
  };
}"""
TIMED_OUT = """() => Response.json({code: "outcome_unknown", detail: "late"}, {status: 504})"""
LOST_REPLIES = (
    TIMED_OUT,
    """() => new Response("<h1>Bad Gateway</h1>", {status: 502})""",
    """() => Promise.reject(new TypeError("Failed to fetch"))""",
)
REPLACE_ITEMS = """(isWanted) => {
  const send = fetch;
  window.fetch = async (path, options) => {
    const response = await send(path, options);
    if (!path.startsWith("/kv?") || !isWanted(path)) return response;
    const page = await response.json();
    const items = page.items.map(({ key }) => ({ key, value: `other ${key}`, revision: 1 }));
    return Response.json({ ...page, items });
  };
}"""
FILL = """(id, size) => {
  const field = document.getElementById(id);
  field.style.display = "none"; // the layout of so much text takes seconds
  field.value = "x".repeat(size);
  field.dispatchEvent(new Event("input"));
  field.form.requestSubmit();
  if (id === "key") field.style.display = "";
}"""
IS_IN_SIGHT = """["key", "save"].every((id) => {
  const { top, bottom } = document.getElementById(id).getBoundingClientRect();
  return top >= 0 && bottom <= innerHeight + 1;
})"""


@slow
class EditorTests(BrowserTestCase):
    async def start(self):
        """Open the key "a".  The key "b" has a lease."""
        self.address = (await self.formed(1)).servers[0].address
        self.keys = self.client(self.address)
        self.lease = await self.keys.grant(600)
        await self.keys.put("a", "of a")
        await self.keys.put("b", "of b", lease=self.lease)
        self.page = await self.opened(self.address)
        await self.choose(self.page, "a")
        return self.page

    async def enter(self, selector, text):
        await self.page.click(selector)
        await self.page.evaluate("document.activeElement.select()")
        await self.page.command("Input.insertText", text=text)

    async def save(self, text):
        await self.enter("#value", text)
        await self.page.click("#save")

    async def double_click(self, selector):
        for count in (1, 2):
            event = f"new MouseEvent('click', {{detail: {count}}})"
            await self.page.evaluate(f"document.querySelector('{selector}').dispatchEvent({event})")

    async def assertShows(self, key, value):
        fields = "['key', 'value'].map((id) => document.getElementById(id).value)"
        self.assertEqual(await self.page.evaluate(fields), [key, value])

    async def stop_following(self):
        """Keep the editor from noticing changes by itself."""
        await self.delay_replies(self.page, "GET /kv")
        await self.choose(self.page, "a")
        await self.page.until("delayedReplies > 0")

    async def test_a_late_reply_leaves_the_key_that_was_opened_meanwhile_alone(self):
        page = await self.start()
        await self.delay_replies(page, WRITES)
        await self.save("new a")
        await self.choose(page, "b")
        await page.evaluate("releaseReplies()")
        await self.until_in(page, "#toast", "a: saved at")
        await self.assertShows("b", "of b")
        await self.save("new b")
        await self.until_in(page, "#outcome", "saved at")
        self.assertEqual([await self.keys.get(key) for key in "ab"], ["new a", "new b"])
        self.assertEqual(await self.keys.lease_keys(self.lease), ["b"])

    async def test_a_late_conflict_is_reported_and_stays_with_its_key(self):
        page = await self.start()
        await self.stop_following()
        await self.keys.put("a", "theirs")
        await self.delay_replies(page, WRITES)
        await self.save("mine")
        await self.choose(page, "b")
        await page.evaluate("releaseReplies()")
        await self.until_in(page, "#toast", "a: not saved")
        self.assertTrue(await self.is_hidden(page, "conflict"))
        await self.choose(page, "a")
        await self.until_in(page, "#conflict", "Somebody else has changed", "theirs")
        await self.assertShows("a", "mine")

    async def test_the_question_before_a_deletion_is_about_one_key(self):
        page = await self.start()
        await page.click("#remove")
        await self.choose(page, "b")
        await page.click("#remove")
        self.assertEqual(await self.until_in(page, "#remove"), "Really delete?")
        self.assertEqual([await self.keys.get(key) for key in "ab"], ["of a", "of b"])

    async def test_a_double_click_or_a_held_key_only_asks(self):
        page = await self.start()
        await self.double_click("#remove")
        await page.evaluate("document.getElementById('remove').focus()")
        held = {"key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13, "autoRepeat": True}
        await page.command("Input.dispatchKeyEvent", type="keyDown", **held)
        self.assertEqual(await self.until_in(page, "#outcome"), "")
        self.assertEqual(await self.keys.get("a"), "of a")

    async def test_a_double_click_saves_once(self):
        page = await self.start()
        await self.delay_replies(page, WRITES)
        await self.enter("#value", "new")
        await self.double_click("#save")
        await page.until("delayedReplies > 0")
        await page.evaluate("releaseReplies()")
        await self.until_in(page, "#outcome", "saved at")
        await self.keys.put("c", "")
        await self.until_in(page, "#keys", "c")
        self.assertEqual(await page.evaluate("delayedReplies"), 1)
        self.assertTrue(await self.is_hidden(page, "conflict"))

    async def test_text_that_is_typed_during_a_save_stays_and_is_marked_as_unsaved(self):
        page = await self.start()
        await self.delay_replies(page, WRITES)
        await self.save("first")
        await self.save("second")
        await page.evaluate("releaseReplies()")
        await self.until_in(page, "#outcome.warn", "unsaved changes")
        await self.assertShows("a", "second")
        await page.click("#save")
        await self.until_in(page, "#outcome", "saved at")
        self.assertEqual(await self.keys.get("a"), "second")
        await self.enter("#value", "third")
        self.assertEqual(await self.until_in(page, "#outcome"), "unsaved changes")

    async def test_a_conflict_follows_its_key(self):
        page = await self.start()
        await self.enter("#value", "mine")
        for value in "second", "third":
            await self.keys.put("a", value)
            await self.until_in(page, "#conflict", value)
        await self.keys.delete("a")
        await self.until_in(page, "#conflict", "Somebody else has deleted")
        await self.keys.put("a", "fourth")
        await self.until_in(page, "#conflict", "Somebody else has changed", "fourth")
        await page.click("#keep")
        await self.until_in(page, "#outcome", "saved at")
        self.assertEqual(await self.keys.get("a"), "mine")

    async def test_a_deleted_key_is_shown_when_it_is_created_again(self):
        page = await self.start()
        await self.keys.delete("a")
        await self.until_in(page, "#outcome", "somebody has deleted it")
        await self.keys.put("a", "again")
        await page.until("document.getElementById('value').value === 'again'")
        self.assertEqual(await self.until_in(page, "#outcome"), "")

    async def test_a_key_of_a_replaced_cluster_is_shown_despite_its_lower_revision(self):
        page = await self.start()
        await self.choose(page, "b")
        await page.evaluate(f"({REPLACE_ITEMS})(() => true)")
        await page.until("document.getElementById('value').value === 'other b'")
        await self.until_in(page, "#keys", "other a")
        await self.choose(page, "a")
        await self.assertShows("a", "other a")

    async def test_a_stale_read_does_not_replace_the_value(self):
        page = await self.start()
        await page.evaluate(f"({REPLACE_ITEMS})((path) => path.includes('consistency=stale'))")
        await self.choose(page, "a")
        await self.until_in(page, "#keys", "other a")
        await self.assertShows("a", "of a")

    async def test_a_key_or_value_that_is_too_large_gets_its_size_and_limit(self):
        page = await self.start()
        await page.click("#new")
        for name, limit in ("key", KEY_BYTES_MAX), ("value", VALUE_BYTES_MAX):
            await self.enter("#key", "c")
            await page.evaluate(f"({FILL})('{name}', {limit + 1})")
            text = f"not saved: the {name} has {limit + 1:,} bytes, and the limit is {limit:,}"
            await self.until_in(page, "#outcome", text)

    async def test_the_editor_keeps_the_focus_when_a_button_disappears(self):
        page = await self.start()
        for button in "#take", "#keep", "#discard", "#remove":
            await self.enter("#value", f"before {button}")
            if button in ("#take", "#keep"):
                await self.keys.put("a", f"theirs {button}")
            for _ in range(2 if button == "#remove" else 1):
                await page.click(button)
            await page.until(f"!document.querySelector('{button}').checkVisibility()")
            self.assertEqual(await page.evaluate("document.activeElement.id"), "edit", button)
            await page.until("document.getElementById('outcome').innerText !== 'saving'")

    async def test_the_keyboard_leads_from_a_row_to_its_value_and_back(self):
        page = await self.start()
        await page.evaluate("document.querySelector('#keys [title=a]').focus()")
        await page.press_enter()
        await self.press(page, "Tab", "Tab")
        self.assertEqual(await page.evaluate("document.activeElement.id"), "value")
        await self.press(page, "Escape")
        self.assertEqual(await page.evaluate("document.activeElement.title"), "a")

    async def test_a_folder_that_cannot_be_read_shows_no_other_entries(self):
        page = await self.start()
        await self.keys.put("folder/c", "")
        await self.until_in(page, "#keys", "folder/")
        await self.servers[0].die()
        await self.choose(page, "folder/")
        self.assertEqual(await self.until_in(page, "#keys"), "")
        await self.until_in(page, "#keys-note", "They cannot be read now")
        self.assertEqual(await self.until_in(page, "#keys"), "")

    async def test_clicks_before_the_next_page_has_arrived_turn_one_page(self):
        page = await self.start()
        await self.keys.txn(then=[put_op(f"key-{number:03}", "") for number in range(110)])
        await page.until("!document.getElementById('more').hidden")
        await self.delay_replies(page, "GET /kv")
        await self.double_click("#more")
        await page.click("#more")
        await page.evaluate("releaseReplies()")
        await self.until_in(page, "#keys", "key-048")
        await page.click("#back")
        await self.until_in(page, "#keys", "key-000")
        self.assertEqual(await page.evaluate("document.activeElement.id"), "more")

    async def test_a_lost_reply_is_an_unknown_outcome_until_the_write_is_seen(self):
        page = await self.start()
        for number, reply in enumerate(LOST_REPLIES):
            await self.stop_following()
            await page.evaluate(f"({LOSE_NEXT_REPLY})({reply})")
            await self.save(f"new {number}")
            await self.until_in(page, "#outcome", "the outcome is unknown")
            await page.evaluate("releaseReplies()")
            await self.until_in(page, "#outcome", "saved at")
            self.assertTrue(await self.is_hidden(page, "conflict"))

    async def test_saving_again_after_a_lost_reply_is_no_conflict(self):
        page = await self.start()
        await self.stop_following()
        for first, second in (("same", "same"), ("one", "another")):
            await page.evaluate(f"({LOSE_NEXT_REPLY})({TIMED_OUT})")
            await self.save(first)
            await self.until_in(page, "#outcome", "the outcome is unknown")
            await self.save(second)
            await self.until_in(page, "#outcome", "saved at")
            self.assertEqual(await self.keys.get("a"), second)

    async def test_another_write_after_a_lost_reply_is_still_a_conflict(self):
        page = await self.start()
        await self.stop_following()
        await page.evaluate(f"({LOSE_NEXT_REPLY})({TIMED_OUT})")
        await self.save("mine")
        await self.until_in(page, "#outcome", "the outcome is unknown")
        await self.keys.put("a", "theirs")
        await page.click("#save")
        await self.until_in(page, "#conflict", "Somebody else has changed")
        self.assertEqual(await self.keys.get("a"), "theirs")

    async def test_unsaved_text_stays_until_it_is_discarded(self):
        page = await self.start()
        await self.enter("#value", "unsaved")
        await self.choose(page, "a")
        await self.assertShows("a", "unsaved")
        await page.click("#new")
        await self.enter("#key", "c")
        await self.enter("#value", "of c")
        await self.choose(page, "b")
        await page.click("#new")
        await self.assertShows("c", "of c")
        await self.choose(page, "a")
        await self.assertShows("a", "unsaved")
        self.assertEqual(await self.until_in(page, "#outcome"), "unsaved changes")
        await page.click("#discard")
        await self.assertShows("a", "of a")

    async def test_a_new_key_with_an_existing_name_says_that_it_exists(self):
        page = await self.start()
        await page.click("#new")
        await self.enter("#key", "b")
        await self.save("mine")
        await self.until_in(page, "#conflict", "A key with this name already exists", "of b")
        self.assertEqual(await self.keys.get("b"), "of b")

    async def test_keys_that_a_url_or_an_input_would_rename_are_followed_saved_and_deleted(self):
        page = await self.start()
        for key in ("..", ".", "two\nlines"):
            await self.keys.put(key, "old")
            await page.click(f"#keys [title={json.dumps(key)}]".replace("\\n", "\\a "))
            await self.keys.put(key, "changed")
            await page.until("document.getElementById('value').value === 'changed'")
            await self.save("new")
            await self.until_in(page, "#outcome", "saved at")
            self.assertEqual(await self.keys.get(key), "new")
            for _ in range(2):
                await page.click("#remove")
            await self.until_in(page, "#outcome", "deleted at")
        self.assertEqual([item.key for item in (await self.keys.page()).items], ["a", "b"])

    async def test_a_key_keeps_a_lease_whose_id_is_too_large_for_javascript(self):
        page = await self.start()
        lease = 2**62 + 1
        await treq.post(
            f"http://{self.address}/lease", json={"ttl": 600, "id": lease}, persistent=False
        )
        await self.keys.put("a", "leased", lease=lease)
        await page.until_text(f"deleted when lease {lease}")
        await self.save('{"lease":"1"}')
        await self.until_in(page, "#outcome", "saved at")
        self.assertEqual(await self.keys.lease_keys(lease), ["a"])
        self.assertEqual(await self.keys.get("a"), '{"lease":"1"}')

    async def test_the_editor_opens_in_sight_of_a_long_list(self):
        page = await self.start()
        for number in range(48):
            await self.keys.put(f"key-{number:02}", "")
        for size, key in ((DESKTOP, "key-47"), (PHONE, "key-00")):
            await page.look_like(*size)
            await page.click(f"#keys [title='{key}']")
            await self.assertShows(key, "")
            self.assertTrue(await page.evaluate(IS_IN_SIGHT), size)

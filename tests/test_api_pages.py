"""The generated API pages say what the code says, in plain Markdown."""

import inspect
import re
from collections import Counter
from pkgutil import resolve_name

from twisted.trial.unittest import SynchronousTestCase

from docs.generate import DOCS, renewed_pages
from docs.generate.api import signatures
from docs.generate.api.contents import PAGES
from docs.generate.api.docstrings import to_markdown
from docs.generate.api.entries import all_entries, resolve
from tests.selection import slow
from uring.cli.manual import anchor_of


class PageTests(SynchronousTestCase):
    @slow
    def test_no_page_uses_markup_that_only_sphinx_understands(self):
        markup = re.compile(r"^ *```\{|\{(?:class|meth|func|attr)\}`|(?<!\S):\w+:`|^:\w+", re.M)
        pages = [page.name for page in DOCS.rglob("*.md") if markup.search(page.read_text("utf-8"))]
        self.assertEqual(pages, [])

    def test_no_two_headings_share_an_anchor(self):
        """A link to the second one would lead to the first."""
        for page in PAGES:
            headings = re.findall(r"^#+ (.*)", (DOCS / page).read_text("utf-8"), re.M)
            counts = Counter(map(anchor_of, headings))
            self.assertEqual([anchor for anchor in counts if counts[anchor] > 1], [], page)

    def test_members_appear_in_the_order_of_their_list(self):
        page = (DOCS / "api/timers.md").read_text("utf-8")
        members = re.findall(r"^#+ `Timers\.(.*)`", page, re.M)
        self.assertEqual(members[:3], ["set()", "cancel()", "run()"])
        self.assertIn("is_stopping", members)

    @slow
    def test_every_api_page_is_generated(self):
        self.assertEqual({*DOCS.glob("api/*.md")} - dict(renewed_pages()).keys(), set())


class EntryTests(SynchronousTestCase):
    @slow
    def test_functions_have_the_same_docstrings_and_parameters_as_at_run_time(self):
        for name, entry in all_entries().items():
            if not entry.definition.is_function or entry.definition.overloads:
                continue
            function = resolve_name(f"{entry.module}:{entry.qualname}")
            expected = [each for each in inspect.signature(function).parameters if each != "self"]
            shown = signatures.of_function(name, entry.definition)
            self.assertEqual(re.findall(r"(\w+): ", shown), expected, name)
            self.assertEqual(entry.definition.docstring, inspect.getdoc(function), name)

    def test_every_reference_in_a_docstring_leads_to_an_entry(self):
        broken = [
            f"{name}: {target}"
            for name, entry in all_entries().items()
            for target in re.findall(r":\w+:`~?([^`]+)`", entry.definition.docstring)
            if resolve(target, entry.module, entry.qualname.partition(".")[0]) is None
        ]
        self.assertEqual(broken, [])

    @slow
    def test_a_blocking_method_links_to_the_module_that_implements_it(self):
        entries = all_entries()
        self.assertEqual(
            entries["uring.client.sync.Lock.put"].source, "uring.client.leases.fencing"
        )
        self.assertNotIn("uring.client.sync.generated", {each.source for each in entries.values()})

    @slow
    def test_a_signature_shows_the_values_of_aliases_and_constants(self):
        run = all_entries()["uring.client.sync.Timers.run"]
        shown = signatures.of_function("run", run.definition)
        self.assertIn("job: Callable[[TimerRun[Data]], object],\n    *,\n", shown)
        self.assertIn("concurrency: int = 8,", shown)


class DocstringTests(SynchronousTestCase):
    def test_references_examples_and_fields_become_markdown(self):
        docstring = """Call :meth:`~Lock.put` with ``<key>`` or <name>,
        as in::

            if ready:
                lock.put()

        Raises **only** LockLost.

        :param wait: How long
            to wait.
        :returns: A :class:`dict`.
        :raises TypeError: If it is None.
        """
        addresses = {"Lock.put": "#lockput", "LockLost": "#exception-locklost"}
        self.assertEqual(
            list(to_markdown(inspect.cleandoc(docstring), addresses.get, {})),
            [
                r"Call [`put()`](#lockput) with `<key>` or \<name>, as in:",
                "```python\nif ready:\n    lock.put()\n```",
                "Raises **only** [`LockLost`](#exception-locklost).",
                *("**Parameters**", "- `wait`: How long to wait."),
                *("**Returns**", "- A `dict`."),
                *("**Raises**", "- `TypeError`: If it is None."),
            ],
        )

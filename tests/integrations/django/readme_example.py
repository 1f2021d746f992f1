"""The README's example of a timer in Django."""

from tests.manual.pages import ROOT, blocks

(README_TIMER,) = (it.text for it in blocks((ROOT / "README.md").read_text("utf-8")) if it.test)
"""cases_testing.py runs this."""

"""How Sphinx builds these documents: ``tox -e docs``.

Warnings are errors, so a link that leads nowhere ends the build.
"""

import re
import shutil
from pathlib import Path
from runpy import run_path

from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx

import uring

HERE = Path(__file__).parent

project = "uring"
version = release = uring.__version__
copyright = "the authors of uring"  # noqa: A001  (Sphinx wants it so)

extensions = ["myst_parser", "sphinx.ext.autodoc"]
source_suffix = {".md": "markdown", ".rst": "restructuredtext"}
exclude_patterns = ["pictures/*.py"]

myst_heading_anchors = 4
smartquotes = False  # --advertise is an option, not a dash
autodoc_typehints = "signature"
autodoc_member_order = "bysource"
autodoc_default_options = {"members": True, "undoc-members": False}

html_theme = "furo"
html_title = f"uring {release}"
html_show_sphinx = False

# The builder "linkcheck" asks the network; see ``tox -e docs-external``.
linkcheck_timeout = 20
linkcheck_ignore = [r"https?://(127\.0\.0\.1|localhost)[:/].*"]


def qualify_classes(
    app: Sphinx, what: str, name: str, thing: object, options: object, arguments: str, result: str
) -> tuple[str, str] | None:
    """Link the classes that the integrations use, whose names exist in several modules."""
    if not name.startswith("uring.integrations."):
        return None
    module = "uring.client" if ".Async" in name else "uring.client.sync"
    arguments = arguments and re.sub(
        r"(?<![\w.])Client\b", "~uring.client.asyncio.Client", arguments
    )
    arguments = arguments and re.sub(
        r"(?<![\w.])Assignments\b", rf"~{module}.Assignments", arguments
    )
    return arguments, result and re.sub(r"(?<![\w.])(Lock|Settings)\b", rf"~{module}.\1", result)


def topics() -> dict[str, tuple[str, list[str]]]:
    """Return the title and the pages of each list in index.md, by the name of its own page."""
    lists = re.findall(r"^## (.*)\n\n((?:- .*\n)+)", (HERE / "index.md").read_text(), re.MULTILINE)
    return {
        "topics/" + re.sub(r"\W+", "-", title.lower()): (title, re.findall(r"\]\((.*)\.md\)", text))
        for title, text in lists
    }


def write_topics(app: Sphinx) -> None:
    """Write a page for each topic, under which the sidebar lists the topic's pages."""
    shutil.rmtree(HERE / "topics", ignore_errors=True)
    (HERE / "topics").mkdir()
    for name, (title, pages) in topics().items():
        entries = "".join(f"   /{page}\n" for page in pages)
        text = f"{title}\n{'=' * len(title)}\n\n.. toctree::\n   :maxdepth: 1\n\n{entries}"
        (HERE / f"{name}.rst").write_text(text)


def add_navigation(app: Sphinx, name: str, source: list[str]) -> None:
    """Add the sidebar's top level.  A git host would show a toctree in index.md as code."""
    if name == "index":
        pages = "\n".join(topics())
        source[0] += f"\n```{{toctree}}\n:hidden:\n\n{pages}\n```\n"


def order_members(app: Sphinx, name: str, source: list[str]) -> None:
    if name == "reference/python-api":
        module = run_path(str(Path(__file__).with_name("member_order.py")))
        source[0] = module["with_ordered_members"](source[0])


def setup(app: Sphinx) -> None:
    # Pygments has no lexer for HAProxy.  The tests find its block in the manual by this name.
    app.add_lexer("haproxy", TextLexer)
    app.connect("builder-inited", write_topics)
    app.connect("source-read", add_navigation)
    app.connect("source-read", order_members)
    app.connect("autodoc-process-signature", qualify_classes)

"""How Sphinx builds these documents: ``tox -e docs``.

Warnings are errors, so a link that leads nowhere ends the build.
"""

import re
import shutil
from pathlib import Path
from runpy import run_path

from docutils.nodes import Element
from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx
from sphinx.environment import BuildEnvironment
from sphinx.util.nodes import make_refnode

import uring

HERE = Path(__file__).parent
CONSTRUCTED = (".Client", ".Database", ".EmbeddedNode", ".RingMember")
"""Programs create instances of these classes, and get those of the others from uring."""

with_ordered_members = run_path(str(HERE / "member_order.py"))["with_ordered_members"]
candidates = run_path(str(HERE / "shared_entries.py"))["candidates"]

project = "uring"
version = release = uring.__version__
copyright = "the authors of uring"  # noqa: A001  (Sphinx wants it so)

extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx_copybutton"]
source_suffix = {".md": "markdown", ".rst": "restructuredtext"}
exclude_patterns = ["pictures/*.py"]

myst_heading_anchors = 4
smartquotes = False  # --advertise is an option, not a dash
autodoc_typehints = "signature"
autodoc_member_order = "bysource"
python_maximum_signature_line_length = 88
toc_object_entries_show_parents = "hide"

# In a block with prompts, the button copies only the commands, with their continuation lines.
# Three dots before a capital letter are no prompt: they abbreviate a line of a log.
copybutton_prompt_text = r"\$ |>>> |\.\.\. (?![A-Z])"
copybutton_prompt_is_regexp = True
copybutton_line_continuation_character = "\\"

html_theme = "furo"
html_title = f"uring {release}"
html_show_sphinx = False

# The builder "linkcheck" asks the network; see ``tox -e docs-external``.
linkcheck_timeout = 20
linkcheck_ignore = [r"https?://(127\.0\.0\.1|localhost)[:/].*"]


def tidy_signature(
    app: Sphinx, what: str, name: str, thing: object, options: object, arguments: str, result: str
) -> tuple[str, str] | None:
    """Hide internal constructors, and link ``Client``, whose name exists in three modules."""
    is_record = ":ivar" in (thing.__doc__ or "")
    if what == "class" and arguments and not is_record and not name.endswith(CONSTRUCTED):
        return "", ""
    if not name.startswith("uring.integrations.") or not arguments:
        return None
    return re.sub(r"(?<![\w.])Client\b", "~uring.client.sync.Client", arguments), result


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
    if name.startswith("api/"):
        source[0] = with_ordered_members(source[0])


def link_shared_entry(
    app: Sphinx, environment: BuildEnvironment, node: Element, text: Element
) -> Element | None:
    """Resolve a reference to a class or method that has no entry of its own."""
    if node.get("refdomain") != "py":
        return None
    entries = environment.domains.python_domain.objects
    for name in candidates(node["reftarget"], node.get("py:module"), node.get("py:class")):
        if entry := entries.get(name):
            page = node.get("refdoc", environment.docname)
            return make_refnode(app.builder, page, entry.docname, entry.node_id, text, name)
    return None


def setup(app: Sphinx) -> None:
    # Pygments has no lexer for HAProxy.  The tests find its block in the manual by this name.
    app.add_lexer("haproxy", TextLexer)
    app.connect("builder-inited", write_topics)
    app.connect("source-read", add_navigation)
    app.connect("source-read", order_members)
    app.connect("autodoc-process-signature", tidy_signature)
    app.connect("missing-reference", link_shared_entry)

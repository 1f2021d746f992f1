"""The links in all Markdown pages, and the pointers to pages in all other files, lead somewhere.

A message or a comment points to a page by its path, and to a section in one of these ways::

    docs/reference/input.md#paths
    docs/reference/input.md, "Paths"
    "Paths" in docs/reference/input.md
"""

import os
import re
from collections import Counter
from fnmatch import fnmatch
from functools import cache
from pathlib import Path
from urllib.parse import unquote

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from uring.cli.manual import anchor_of, read

ROOT = Path(__file__).parents[1]

_FENCE = re.compile(r"^( *)(`{3,}).*?^\1\2", re.M | re.S)
_CODE = re.compile(r"(`+)[^`]+\1")
_LINK = re.compile(
    r"""\]\(\s*<?([^)>\s]+)>?(?:\s+"[^"]*")?\s*\)  # [text](target "title"), and pictures
    | ^\[[^\]^]+\]:\s+(\S+)                        # [name]: target
    | \b(?:href|src)="([^"]+)"
    """,
    re.M | re.X,
)
_POINTER = re.compile(
    r"""(?:"(?P<before>[A-Z][^"]*)"\ (?:in|of)\ `*)?
    (?<![\w./-])(?P<path>[\w./-]*\w\.md)\b
    (?:\#(?P<anchor>[\w-]+) | `*(?:,\ |\ \()"(?P<after>[A-Z][^"]*)")?
    """,
    re.X,
)
_NEXT_LITERAL = re.compile(r"""["'] *\n *f?["']""")
_NEXT_LINE = re.compile(r"\s*\n\s*(?:(?:#|//) +)?")


def files_below(root):
    """Yield the files of a checkout, except for hidden ones, environments and ignored folders."""
    ignored = [".*", "*.log"]
    if (root / ".gitignore").exists():  # an sdist has no git, so the patterns are matched here
        lines = (root / ".gitignore").read_text().split()
        ignored += [line.rstrip("/") for line in lines if line.endswith(("/", "*"))]

    def kept(names):
        return sorted(name for name in names if not any(fnmatch(name, each) for each in ignored))

    for folder, folders, names in os.walk(root):
        folders[:] = [] if "pyvenv.cfg" in names else kept(folders)
        yield from filter(Path.is_file, (Path(folder, name) for name in kept(names)))


@cache
def anchors(page):
    headings = re.findall(r"^#+ (.*)$", _FENCE.sub("", page.read_text("utf-8")), re.M)
    return {
        f"{anchor}-{place}" if place else anchor
        for anchor, count in Counter(map(anchor_of, headings)).items()
        for place in range(count)
    }


def exists(path, anchor):
    return path.exists() and (not anchor or path.suffix != ".md" or anchor in anchors(path))


def broken_links(page):
    text = page.read_text("utf-8")
    prose = _CODE.sub("", _FENCE.sub("", text))
    for target in map("".join, _LINK.findall(prose)):
        name, _, anchor = unquote(target).partition("#")
        is_external = re.match(r"[a-z]+:", target)
        if not is_external and not exists(page.parent / name if name else page, anchor):
            yield target


def pointers(file):
    content = file.read_text("utf-8", errors="replace")
    if ".md" not in content or "\0" in content:
        return []
    text = _NEXT_LINE.sub(" ", _NEXT_LITERAL.sub("", content)).replace('\\"', '"')
    return _POINTER.finditer(text)


def broken_pointers(root, file):
    """Yield the pointers in a file that lead nowhere, from the root or from its own folder."""
    # In pages and their generator, other names are links.  Tests put paths together.
    needs_folder = file.suffix == ".md" or any(
        file.is_relative_to(root / each) for each in ("docs/generate", "tests")
    )
    for found in pointers(file):
        path = found["path"]
        if not path.startswith("docs/") and (needs_folder or _is_foreign(root, path)):
            continue
        anchor = found["anchor"] or anchor_of(found["before"] or found["after"] or "")
        if not any(exists(base / path, anchor) for base in (root, file.parent)):
            yield f"{path}#{anchor}" if anchor else path


def _is_foreign(root, path):
    """Return whether a path is absolute, or in a folder of another project."""
    folder, slash, _ = path.partition("/")
    is_ours = folder and any((base / folder).exists() for base in (root, root / "docs"))
    return slash and not is_ours


def problems(root):
    return [
        f"{file.relative_to(root)}: {target}"
        for file in files_below(root)
        if file != Path(__file__)
        for target in dict.fromkeys(
            [*(broken_links(file) if file.suffix == ".md" else ()), *broken_pointers(root, file)]
        )
    ]


class ProjectTests(SynchronousTestCase):
    @slow
    def test_links_and_pointers(self):
        """This includes the templates of the files that ``uring init`` writes."""
        if found := problems(ROOT):
            self.fail("\n".join(["these lead nowhere:", *found]))

    def test_uring_docs_shows_everything_that_the_source_cites(self):
        found = (each for file in files_below(ROOT / "src") for each in pointers(file))
        citations = {each[0] for each in found if each["path"].startswith("docs/")}
        self.assertTrue(citations)
        for citation in citations:
            self.assertRegex(read(citation), "^#+ ")

    def test_table_of_contents(self):
        """The README leads to docs/index.md, which lists every page with its title."""
        self.assertIn("](docs/index.md)", (ROOT / "README.md").read_text("utf-8"))
        index = ROOT / "docs/index.md"
        entries = {
            f"- [{page.read_text('utf-8').splitlines()[0][2:]}]({page.relative_to(index.parent)})"
            for page in index.parent.rglob("*.md")
            if page != index
        }
        self.assertEqual(entries - set(index.read_text("utf-8").splitlines()), set())


class CheckerTests(SynchronousTestCase):
    def check(self, name, text):
        root = Path(self.mktemp()).absolute()
        page = "# Locks\n## `uring lock`\n## Options\n## Options\n```\n# Comment\n```\n"
        for path, content in {"docs/locks.md": page, name: text}.items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_text(content)
        return [line.partition(": ")[2] for line in problems(root)]

    def test_valid_links_are_accepted(self):
        text = (
            "# Top\n[a](../docs/locks.md#uring-lock) [b](../docs/locks.md#options-1) [c](#top)\n"
            "[d](https://example.org/gone.md) `[e](gone.md)`\n```\n[f](gone.md)\n```\n"
        )
        self.assertEqual(self.check("examples/README.md", text), [])

    def test_broken_links_are_reported(self):
        for text, target in {
            "[two\nlines](gone.md)": "gone.md",
            "[`code`](locks.md#comment)": "locks.md#comment",
            "[third](locks.md#options-2)": "locks.md#options-2",
            "[own](#gone)": "#gone",
            '![picture](gone.png "Title")': "gone.png",
            '<img src="gone.png">': "gone.png",
            "[name]: gone.md": "gone.md",
            "See `docs/gone.md`.": "docs/gone.md",
        }.items():
            self.assertEqual(self.check("docs/page.md", text), [target])

    def test_valid_references_in_code_are_accepted(self):
        text = 'docs/locks.md#options, "Options" in docs/locks.md, doc/log_format.md of LevelDB'
        self.assertEqual(self.check("src/module.py", text), [])

    def test_broken_references_in_code_are_reported(self):
        for text, target in {
            "# See docs/gone.md.": "docs/gone.md",
            "# See locks.md.": "locks.md",
            "# See docs/locks.md#gone": "docs/locks.md#gone",
            '# See "Not\n# there" in\n# docs/locks.md': "docs/locks.md#not-there",
            "'docs/locks.md, '\n    f'\"Gone\"'": "docs/locks.md#gone",
            '"see docs/locks.md (\\"Gone\\")"': "docs/locks.md#gone",
        }.items():
            self.assertEqual(self.check("src/module.py", text), [target])

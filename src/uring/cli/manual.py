"""Finds the manual's pages and sections by the names that messages and users give them."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

import uring
from uring.utils.inputs.misspellings import quoted

_PUNCTUATION = " \t\n.,;:!?()[]<>`'\"\\"
_PATH = re.compile(r"([\w./-]+\.md)\b")
_CITATION = re.compile(r"(?<![\w./-])docs/[\w/-]+\.md(?:#[\w-]+)?")
_CODE = r"(?P<code>^ *(?P<fence>`{3,}).*?^ *(?P=fence))"
_COMMENT = re.compile(_CODE + r"|^ *<!--.*?--> *\n?", re.M | re.S)
_HEADING = re.compile(_CODE + r"|^(?P<level>#+) (?P<title>[^\n]*)", re.M | re.S)


def pages() -> dict[str, Path]:
    """Return the pages by name, such as ``operations/backups``."""
    package = Path(uring.__file__).resolve().parent
    folder = package / "docs"
    if not folder.is_dir():  # an editable installation
        folder = package.parents[1] / "docs"
    paths = sorted(folder.rglob("*.md"), key=lambda path: (path.parent, path.stem))
    return {path.relative_to(folder).with_suffix("").as_posix(): path for path in paths}


def title_of(page: Path) -> str:
    return page.read_text("utf-8").partition("\n")[0].removeprefix("# ")


def anchor_of(heading: str) -> str:
    """Return the anchor that git hosts and Sphinx give to a heading."""
    plain = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).lower()
    return re.sub(r"[^\w\- ]", "", plain).strip().replace(" ", "-")


def reading_hint(message: str) -> str:
    """Return how to read the first page that ``message`` cites, or "" if it cites none."""
    cited = _CITATION.search(message)
    return f"To read the page, run: uring docs {cited[0]}" if cited else ""


def read(citation: str) -> str:
    """Return the cited page or section.  Raises LookupError, with suggestions."""
    name, anchor = _parse(citation)
    known = pages()
    name = _full_name(name, list(known))
    text = _COMMENT.sub(lambda found: found["code"] or "", known[name].read_text("utf-8"))
    if not anchor:
        return text
    sections = dict(_sections(text))
    if anchor not in sections:
        raise LookupError(
            f"{name} has no section {quoted(anchor)}{_suggest(anchor, sections)}  "
            f'"uring docs {name}" shows the whole page.'
        )
    return sections[anchor]


def _parse(citation: str) -> tuple[str, str]:
    """Split ``PAGE#anchor``, ``PAGE, "Title"`` or ``"Title" in PAGE`` into a name and an anchor."""
    citation = citation.lower().strip(_PUNCTUATION)
    if _PATH.search(citation):
        before, name, after = _PATH.split(citation, maxsplit=1)
        title = re.match(r"(.*) (?:in|of)\W*$", before)
        section = title[1] if title else after
    else:
        name, _, section = citation.replace("#", " ").partition(" ")
    name = name.rpartition("docs/")[2].strip(_PUNCTUATION + "/").removesuffix(".md")
    return name, anchor_of(section)


def _full_name(name: str, known: list[str]) -> str:
    if name in known:
        return name
    matches = [each for each in known if name in each.split("/")]
    if len(matches) > 1:
        raise LookupError(f"several pages match {quoted(name)}; choose one: {', '.join(matches)}")
    if not matches:
        raise LookupError(
            f'there is no page {quoted(name)}{_suggest(name, known)}  "uring docs" lists the pages.'
        )
    return matches[0]


def _suggest(name: str, known: Iterable[str]) -> str:
    """Return the end of a sentence, with the names that resemble ``name``."""
    from difflib import get_close_matches

    short = {each: each.rpartition("/")[2] for each in known}
    close = get_close_matches(name.rpartition("/")[2], set(short.values()), n=2)
    names = [each for match in close for each in short if short[each] == match]
    return f"; did you mean {' or '.join(names)}?" if names else "."


def _sections(text: str) -> Iterator[tuple[str, str]]:
    """Yield each section's anchor and its text, which includes its subsections."""
    headings = [each for each in _HEADING.finditer(text) if each["level"]]
    seen: Counter[str] = Counter()
    for following, heading in enumerate(headings, 1):
        depth = len(heading["level"])
        ends = (each.start() for each in headings[following:] if len(each["level"]) <= depth)
        anchor = anchor_of(heading["title"])
        suffix = f"-{seen[anchor]}" if seen[anchor] else ""
        seen[anchor] += 1
        yield anchor + suffix, text[heading.start() : next(ends, None)]

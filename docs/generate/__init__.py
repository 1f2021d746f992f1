"""Writes the reference's tables and the API pages from the code: ``python -m docs.generate``.

A page has its prose, and marks the place of each generated part with ``<!-- generated: NAME -->``
and ``<!-- end -->``.  tests/test_reference.py fails if a part is out of date, or if something new
has no description.  The output depends neither on the environment nor on the versions of libraries.
"""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

from docs.generate import commands, doctor, errors, limits, metrics, node_options, variables
from docs.generate.api import sections

DOCS = Path(__file__).parents[1]
REFERENCE = DOCS / "reference"
TABLES: dict[str, dict[str, Callable[[], str]]] = {
    "commands.md": {"common options": commands.common_options, "commands": commands.all_commands},
    "doctor.md": {"findings": doctor.findings},
    "errors.md": {"of nodes": errors.of_nodes, "of clients": errors.of_clients},
    "exit-codes.md": {"exit codes": errors.exit_codes_of_commands},
    "limits.md": {"fixed limits": limits.fixed, "adjustable limits": limits.adjustable},
    "metrics.md": {"metrics": metrics.all_metrics},
    "node-options.md": {"options": node_options.options},
    "variables.md": {
        "of clients": variables.of_clients,
        "of nodes": variables.of_nodes,
        "for programs": variables.for_programs,
    },
}


def renewed_pages() -> Iterator[tuple[Path, str]]:
    """Yield each page with the text that it should have."""
    pages = {REFERENCE / name: tables for name, tables in TABLES.items()}
    pages |= {DOCS / name: parts for name, parts in sections.generators().items()}
    for page, parts in pages.items():
        text = page.read_text("utf-8")
        for title, generate in parts.items():
            marker = f"<!-- generated: {title} -->"
            place = re.search(f"{marker}(.*?)<!-- end -->", text, re.DOTALL)
            if place is None:
                raise ValueError(f"{page} lacks {marker} and <!-- end -->")
            text = f"{text[: place.start(1)]}\n\n{generate()}\n\n{text[place.end(1) :]}"
        yield page, text

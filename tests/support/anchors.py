"""The anchors of Markdown headings."""

import re


def anchor_of(heading):
    """Return the anchor that git hosts and Sphinx give to a heading."""
    plain = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).lower()
    return re.sub(r"[^\w\- ]", "", plain).strip().replace(" ", "-")

"""Reads the Containerfile of uring's image."""

from contrib import ROOT


def instructions() -> list[list[str]]:
    """Return the keyword and the rest of each instruction."""
    text = (ROOT / "contrib/container/Containerfile").read_text().replace("\\\n", " ")
    return [line.split(" ", 1) for line in text.splitlines() if line and not line.startswith("#")]

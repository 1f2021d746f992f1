"""Turns a node's command line into its settings."""

from uring.server.options import Options, Settings


def parse(*words: str) -> Settings:
    options = Options()
    options.parseOptions(list(words))
    return options.settings

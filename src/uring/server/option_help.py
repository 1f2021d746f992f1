"""The text of ``twistd uring --help``: how to form a cluster first, then the options by topic."""

import re
import textwrap

from twisted.python.usage import Options

TOPICS = {
    "Form a cluster": ("endpoint", "peer", "id", "bootstrap"),
    "Configuration": ("config", "check-config", "help", "version"),
    "New clusters": (
        "ring-size",
        "initial-cluster",
        "initial-wait-for-all",
        "initial-from-clock",
        "no-initial-from-clock",
        "initial-check-backups",
        "no-initial-check-backups",
        "initial-token",
    ),
    "Addresses": ("advertise", "moved-from", "http", "allow-host", "allow-origin"),
    "Security": ("peer-secret-file", "peer-ca", "peer-cert", "peer-key", "client-ca", "insecure"),
    "Storage": (
        "data-dir",
        "quota-mb",
        "disk-reserve-mb",
        "cache-mb",
        "journal-mb",
        "snapshot-entries",
        "snapshot-bytes",
        "trailing-entries",
    ),
    "History": ("history-age-s", "history-entries", "history-bytes", "client-compacts"),
    "Backups": ("backup-dir", "backup-interval-s", "backup-keep"),
    "Timeouts and limits": (
        "heartbeat-ms",
        "election-ms",
        "request-timeout-ms",
        "max-connections",
        "limit",
    ),
    "Logs and dashboard": ("no-json", "json", "cluster-name"),
    "etcd": ("etcd", "etcd-progress-ms", "engine"),
}
"""Every option, under its heading.  A test fails if one is missing."""

_EXAMPLE = """\
Example: start two nodes, each in its own terminal, and add the second one.
  twistd -n uring --id 1 --endpoint 127.0.0.1:8081 --bootstrap
  twistd -n uring --id 2 --endpoint 127.0.0.1:8082 -p 127.0.0.1:8081
  curl -X POST 127.0.0.1:8081/node/2"""
_UNITS = (
    "Options that end in -ms or -s also accept a duration such as 500ms, 30s or 1h. Options that "
    "end in -mb or -bytes also accept a size such as 64MiB or 2GB."
)
_INDENT = 30
"""The column in which the descriptions begin."""
_WIDTH_MIN = 60


def help_text(parser: Options, width: int) -> str:
    """Return the help for all options, wrapped to ``width`` columns."""
    width = max(width, _WIDTH_MIN)
    first, *others = (
        "\n".join([f"{topic}:", *(_entry(parser, name, width) for name in names)])
        for topic, names in TOPICS.items()
    )
    return "\n" + "\n\n".join([first, _EXAMPLE, *others, textwrap.fill(_UNITS, width)])


def _entry(parser: Options, name: str, width: int) -> str:
    """Return one option's names and description."""
    short = "".join(f"-{key}," for key, long in parser.synonyms.items() if long == name != key)
    has_value = f"{name}=" in parser.longOpt
    text = re.sub(r"(?<!\.)\.$", "", parser.docs[name].strip())  # docstrings end in a period
    if has_value and (default := parser.defaults.get(name)) not in (None, ""):
        text += f" [default: {default}]"
    return textwrap.fill(
        text,
        width,
        initial_indent=f"  {short:3} --{name}{'=' if has_value else ''} ".ljust(_INDENT),
        subsequent_indent=" " * _INDENT,
        break_long_words=False,
        break_on_hyphens=False,
    )

"""Recognizes statements whose effect on a PostgreSQL connection outlasts their transaction.

A pool would pass that state, such as a tenant's search path or role, to the next job.  ``RESET
ALL`` is no remedy, because it would also undo what the application sets on each new connection.
"""

import re

_COMMENT = re.compile(r"--[^\n]*|/\*.*?\*/", re.DOTALL)
_LASTING = re.compile(
    r"""(?:^|;)\s*(?:SET\s+(?!\s|LOCAL\b|TRANSACTION\b|CONSTRAINTS\b)|RESET\b|LISTEN\b
        |CREATE\s+(?:LOCAL\s+)?TEMP)
    |\bset_config\s*\((?!(?:[^()]|\([^()]*\))*,\s*true\s*\))
    |\bpg_(?:try_)?advisory_lock""",
    re.IGNORECASE | re.VERBOSE,
)


def changes_session(statement: str) -> bool:
    return _LASTING.search(_COMMENT.sub(" ", statement)) is not None

"""Detects misspelt names of environment variables, and of keys and fields in files."""

import re
from collections.abc import Collection, Iterable

PREFIX = "URING_"
_OF_CLIENTS = """
    CA CERT ENDPOINTS KEY NODE_DIR OUTPUT SETTINGS TIMEOUT TOKEN TOKEN_FILE TRUST_CLOCK
    UP_DIR
"""
_OF_NODES = """
    ADVERTISE ALLOW_HOST ALLOW_HOSTS ALLOW_ORIGIN ALLOW_ORIGINS BACKUP_DIR BACKUP_INTERVAL_S
    BACKUP_KEEP BOOTSTRAP CACHE_MB CLIENT_CA CLIENT_COMPACTS CLUSTER_NAME CONFIG DATA_DIR
    DISK_RESERVE_MB ELECTION_MS ENDPOINT ENGINE ETCD ETCD_PROGRESS_MS HEALTH HEARTBEAT_MS
    HISTORY_AGE_S HISTORY_BYTES HISTORY_ENTRIES HTTP ID
    INITIAL_CHECK_BACKUPS INITIAL_CLUSTER INITIAL_FROM_CLOCK INITIAL_TOKEN
    INITIAL_WAIT_FOR_ALL INSECURE JOURNAL_MB JSON LIMIT LIMITS MAX_CONNECTIONS MOVED_FROM NO_JSON
    PEER PEERS PEER_CA PEER_CERT PEER_KEY PEER_SECRET PEER_SECRET_FILE QUOTA_MB REQUEST_TIMEOUT_MS
    RING_SIZE SNAPSHOT_BYTES SNAPSHOT_ENTRIES TRAILING_ENTRIES
"""
"""The variables that correspond to the node's options.

They are listed here because importing the options would slow down the command line's startup.
"""
_FOR_CHILDREN = """
    ATTEMPT CHECKPOINT CHECKPOINT_FILE DATA DUE ITEM LOCK_KEY LOCK_TOKEN ONE_MACHINE PARTITION
    PARTITIONS PARTITION_COUNT RUN_ID TESTING TIMER WITNESS
"""
"""Variables that test fixtures and commands such as ``uring lock`` set for subprocesses."""
VARIABLES = frozenset(
    PREFIX + name for name in f"{_OF_CLIENTS} {_OF_NODES} {_FOR_CHILDREN}".split()
)
"""All known variables.

Nodes and clients often share an environment, so neither warns about the other's variables.
"""
VERBATIM = frozenset(
    PREFIX + name for name in ("CHECKPOINT", "DATA", "ITEM", "LOCK_KEY", "PEER_SECRET", "TIMER")
)
"""The variables that ``uring`` only passes on to child processes, and so must not alter."""
_OF_KUBERNETES = re.compile(r"URING_(\w+_)?(SERVICE_(HOST|PORT\w*)|PORT(_\d+_\w+)?)")
"""Variables that Kubernetes sets in every pod if a service's name begins with "uring"."""
_MISTAKEN_FOR = {"URING_CONFIG": "URING_SETTINGS"} | {
    PREFIX + name: "URING_ENDPOINTS"
    for name in ("ADVERTISE", "ENDPOINT", "ENGINE", "ETCD", "HTTP", "PEER", "PEERS")
}
"""Maps each node variable that users may mistake for a client setting to the correct variable."""
_SHOWN_MAX = 60


def unknown_variables(names: Iterable[str]) -> dict[str, str]:
    """Return a warning for each unknown ``URING_`` variable.  The warnings omit the values."""
    return {
        name: f"the variable {quoted(name)} is unknown and is ignored{suggestion(name, VARIABLES)}"
        for name in sorted(names)
        if name.upper().startswith(PREFIX)
        and name not in VARIABLES
        and not _OF_KUBERNETES.fullmatch(name)
    }


def mistaken_variables(names: Collection[str]) -> list[str]:
    """Return a warning for each node variable that was probably meant to configure a client.

    Call this function only if neither an argument nor a variable has set the client's endpoints.
    """
    return [
        f"{name} configures a node, and clients ignore it; to choose a cluster, set {meant}"
        for name, meant in _MISTAKEN_FOR.items()
        if name in names and meant not in names
    ]


def suggestion(name: str, known: Collection[str]) -> str:
    """Return a "did you mean" suffix with the known name closest to ``name``, or "" if none."""
    from difflib import get_close_matches

    def plain(text: str) -> str:
        return text.upper().removeprefix(PREFIX).replace("-", "_")[:_SHOWN_MAX]

    by_plain = {plain(each): each for each in known}
    close = get_close_matches(plain(name), by_plain, n=1)
    return f"; did you mean {by_plain[close[0]]!r}?" if close else ""


def quoted(text: str) -> str:
    """Quote, escape and truncate user input for use in an error message."""
    return repr(text) if len(text) <= _SHOWN_MAX else f"{text[:_SHOWN_MAX]!r}..."

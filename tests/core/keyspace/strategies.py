"""Hypothesis strategies for the state machine's commands, both valid and invalid."""

from hypothesis import strategies as st

from uring.core.keyspace.commands import (
    Compare,
    DeleteRange,
    Grant,
    KeepAlive,
    Once,
    Op,
    Put,
    Range,
    Revoke,
    Txn,
)

A = b"ka"
B = b"kb"
NAMES = st.sampled_from((A, B, b"k\xff", b"sauth", b"", b"x")) | st.binary(max_size=3)
LEASES = st.integers(-2, 3) | st.integers(-(2**63), 2**64 - 1)
OPS: st.SearchStrategy[Op] = st.deferred(
    lambda: st.one_of(
        st.builds(Put, NAMES, st.none() | st.binary(max_size=4), LEASES),
        st.builds(DeleteRange, NAMES, NAMES),
        st.builds(Range, NAMES, NAMES, st.integers(-1, 2)),
        TXNS,
    )
)
COMPARES: st.SearchStrategy[Compare] = st.builds(
    Compare,
    NAMES,
    st.sampled_from(("value", "version", "create", "mod", "lease")),
    st.sampled_from(("=", "!=", "<", ">")),
    st.integers(-(2**63), 2**64 - 1) | st.integers(0, 3) | st.binary(max_size=3),
    NAMES,
)
PARTS = st.lists(COMPARES, max_size=2).map(tuple), st.lists(OPS, max_size=3).map(tuple)
TXNS: st.SearchStrategy[Txn] = st.builds(Txn, *PARTS, PARTS[1], st.sampled_from(("", "label")))
COMMANDS = st.one_of(
    OPS.filter(lambda op: type(op) is not Range),
    st.builds(Once, st.text(max_size=3), TXNS),
    st.builds(Grant, LEASES | st.just(1000), LEASES),
    st.builds(KeepAlive, LEASES),
    st.builds(Revoke, LEASES),
)

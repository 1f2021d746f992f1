"""The replicated state: keys, their values and history, leases, and transactions.

Start with ``state_machine.py``, which applies the commands in the Raft log.  Every node runs this
code on the same log and must reach the same state, so all of it is deterministic.
"""

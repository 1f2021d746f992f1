"""The contract of the integrations: each documented guarantee, in each setup, under faults.

The suite uses only uring's public interfaces.  See "The contract" in docs/internals/testing.md.
"""

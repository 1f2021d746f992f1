"""Whole nodes over a simulated clock, network and disk, all from one seed.

See docs/internals/testing.md.
"""

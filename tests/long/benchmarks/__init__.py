"""Checks that the benchmarks' own programs work, by running each one briefly with real servers.

These are trial's tests.  Their modules have no prefix ``test_``, so that bin/test runs them only by
name.  A test is skipped if it lacks a program, or the extra ``bench``.
"""

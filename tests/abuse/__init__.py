"""Hostile input, case by case.  docs/SECURITY.md describes the protections."""

"""Hostile input, case by case.  docs/reference/security.md describes the protections."""

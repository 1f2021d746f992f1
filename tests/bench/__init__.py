"""Tests of the benchmarks' parts.  ``tox -e long -- benchmarks`` runs the whole programs."""

"""Tests of the core; most quote the sentence of the paper that they check."""

"""Tests of the conversion from format 1."""

"""Tests of the nodes' part of named rings."""

"""Measurements of large stores; see ``bench/run capacity --help``."""

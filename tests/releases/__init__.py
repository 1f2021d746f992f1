"""Data that earlier releases have written, and tests that the present program opens it whole."""

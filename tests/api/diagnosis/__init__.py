"""The problems of a cluster, and their remedies."""

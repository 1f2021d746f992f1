"""The documented guarantees.  Each is a function of a running site and a unique name to use."""

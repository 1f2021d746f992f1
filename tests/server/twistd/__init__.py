"""Real nodes under twistd and twist, in one directory."""

"""The messages with which pip reports that it cannot reach a package index."""

NO_INDEX = ("No matching distribution found", "Could not find a version", "NewConnectionError")

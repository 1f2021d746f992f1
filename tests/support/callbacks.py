"""Callbacks for requests to an engine."""


def single(done):
    """Return the callback for a list of one command or query; ``done`` gets the one answer."""
    return lambda answers: done(answers[0])

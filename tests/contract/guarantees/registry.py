GUARANTEES = {}
"""The traits that a setup needs for each guarantee."""


def guarantee(*needs):
    def register(function):
        GUARANTEES[function] = frozenset(needs)
        return function

    return register

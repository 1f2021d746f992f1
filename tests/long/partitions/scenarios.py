"""Runs scenarios from the command line, each with its own cluster."""

import sys

from attrs import evolve
from twisted.internet.task import react

from contrib import sandbox
from tests.long.partitions.workers import Workers
from tests.long.runner import Report, none_of


def run_scenarios(parser, scenarios):
    """``scenarios`` has, by name, the options of the workers and a coroutine function.

    This function gets the Workers and the parsed arguments, and returns figures and violations.
    """
    parser.set_defaults(client="")
    asked = parser.parse_args()
    if not sandbox.is_inside() and not sandbox.lacking():  # its end is the end of all processes
        sys.exit(sandbox.run_inside(parser.module, sys.argv[1:]))
    if sandbox.is_inside():
        sandbox.run("ip", "link", "set", "lo", "up")

    async def run(reactor):
        with Report() as report:
            for name in asked.scenarios:
                options, scenario = scenarios[name]
                with report.scenario(name) as directory:
                    workers = Workers(reactor, directory, evolve(options, kind=asked.client))
                    try:
                        figures, wrong = await scenario(workers, asked)
                    finally:
                        await workers.end()
                    print(*figures, sep="\n")
                    report.check([none_of("violations", wrong)])

    react(run)  # ends this process

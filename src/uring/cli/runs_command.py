"""The class of the commands that run the user's COMMAND."""

import click

_HINT = 'write "--" before COMMAND, or uring takes its options for its own'


class RunsCommand(click.Command):
    """Refuses options after the first word of COMMAND, unless "--" precedes it."""

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        words = tuple(args)
        try:
            rest = super().parse_args(context, args)
        except click.NoSuchOption as error:
            if "--" not in words:
                advice = f"  If it is not meant for uring, {_HINT}."
                error.message += advice  # type: ignore[misc]
            raise
        command = context.params.get("command")
        if command and command != words[-len(command) :] and not context.resilient_parsing:
            raise click.UsageError(_HINT, context)
        return rest

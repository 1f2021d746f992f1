"""The class of the commands that run the user's COMMAND."""

import click

_HINT = 'write "--" before COMMAND, or uring takes its options for its own'


class RunsCommand(click.Command):
    """Refuses options after the first word of COMMAND, unless "--" precedes them."""

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        words = list(args)
        try:
            rest = super().parse_args(context, args)
        except click.NoSuchOption as error:
            if "--" in words:
                raise
            text = f"{error.format_message()}  If it is not meant for uring, {_HINT}."
            raise click.UsageError(text, context) from None
        if "--" in words:
            words.remove("--")
        command = list(context.params.get("command") or ())
        if command and command != words[-len(command) :] and not context.resilient_parsing:
            raise click.UsageError(_HINT, context)
        return rest

"""The commands of ``uring``.

click's own help would depend on the terminal, and on the version of click.
"""

import inspect
from collections.abc import Iterator

import click

from docs.generate.markdown import prose, split_default, table
from uring.cli.main import COMMANDS, main

_EXAMPLE = "For example"
_COMMAND_LEVEL = 3
"""The heading level of top-level commands.  Subcommands are one level deeper."""
_SHORT_MEANING = 60
"""Up to this many characters, repeating an option's meaning is easier to read than a link."""
_Option = tuple[str, str]
"""An option's spellings and its meaning."""


def common_options() -> str:
    return _options(main, "uring", {})


def all_commands() -> str:
    index = [
        (title, ", ".join(f"[`{name}`](#uring-{name})" for name in section))
        for title, section in COMMANDS.items()
    ]
    parts = [table(("topic", "commands"), index)]
    described: dict[_Option, str] = {}
    for title, section in COMMANDS.items():
        parts.append(f"## {title}")
        for name in section:
            command = main.get_command(click.Context(main), name)
            parts += _command(command, f"uring {name}", _COMMAND_LEVEL, described)
    return "\n\n".join(filter(None, parts))


def _command(
    command: click.Command, title: str, level: int, described: dict[_Option, str]
) -> Iterator[str]:
    usage = " ".join([title, *_usage(command)])
    if level > _COMMAND_LEVEL:
        yield f"{'#' * level} `{usage}`"
    else:  # other pages link to this heading, so its anchor must not depend on the arguments
        yield f"{'#' * level} {title}"
        if usage != title:
            yield f"`{usage}`"
    yield from map(_paragraph, inspect.cleandoc(command.help).split("\n\n"))
    yield _options(command, title, described)
    for name, each in sorted(getattr(command, "commands", {}).items()):
        if not each.hidden:
            yield from _command(each, f"{title} {name}", level + 1, described)


def _usage(command: click.Command) -> Iterator[str]:
    for each in command.params:
        if isinstance(each, click.Argument):
            word = each.metavar or _choices(each) or each.name.upper()
            if not each.metavar:
                word = (word if each.required else f"[{word}]") + "..." * (each.nargs != 1)
            yield word


def _paragraph(text: str) -> str:
    if text.startswith("\b\n"):  # click's mark for lines that must not be wrapped
        return f"```text\n{text[2:]}\n```"
    if text.startswith(_EXAMPLE):
        lead, _, example = text.partition(": ")
        return f"{lead}: `{example}`"
    return prose(text)


def _options(command: click.Command, title: str, described: dict[_Option, str]) -> str:
    """Return a list of options.  ``described`` maps each option to the first command that has it.

    A later command with the same option refers to that one.
    """
    lines = []
    for each in command.params:
        if isinstance(each, click.Option) and not each.hidden:
            words, meaning = _option(each)
            first = described.setdefault((words, meaning), title)
            if first != title and len(meaning) > _SHORT_MEANING:
                meaning = f"As in [`{first}`](#uring-{first.split()[1]})."
            lines.append(f"- {words}: {meaning}")
    return "\n".join(lines)


def _option(option: click.Option) -> _Option:
    if not option.help:
        raise LookupError(f"add a help text to the option {option.opts[-1]}")
    words = [*sorted(option.opts, key=len), *option.secondary_opts]
    if not option.is_flag:
        kind = "N" if option.type.name.startswith("integer") else option.type.name.upper()
        words[-1] += f" {option.metavar or _choices(option) or kind}"
    meaning, default = split_default(option.help)
    if option.required:
        meaning += " Required."
    # Without a default, click has None or a sentinel, depending on its version.
    elif not (default or option.is_flag) and isinstance(option.default, str | int | float):
        default = f"`{option.default}`" if option.default or option.show_default else ""
    if default:
        meaning += f" Default: {default}."
    return ", ".join(f"`{word}`" for word in words), meaning


def _choices(parameter: click.Parameter) -> str:
    return "|".join(getattr(parameter.type, "choices", ()))

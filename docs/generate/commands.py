"""The commands of ``uring``.

click's own help would depend on the terminal, and on the version of click.
"""

import inspect
from collections.abc import Iterator

import click

from docs.generate.markdown import prose, split_default, table
from uring.cli.main import COMMANDS, main

_EXAMPLE = "For example"


def common_options() -> str:
    return _options(main)


def all_commands() -> str:
    index = [
        (f"[`{name}`](#uring-{name})", text)
        for section in COMMANDS.values()
        for name, text in section.items()
    ]
    parts = [table(("command", "purpose"), index)]
    for title, section in COMMANDS.items():
        parts.append(f"## {title}")
        for name in section:
            parts += _command(main.get_command(click.Context(main), name), f"uring {name}", 3)
    return "\n\n".join(filter(None, parts))


def _command(command: click.Command, title: str, level: int) -> Iterator[str]:
    yield f"{'#' * level} {title}"
    if arguments := " ".join(_usage(command)):
        yield f"`{title} {arguments}`"
    yield from map(_paragraph, inspect.cleandoc(command.help).split("\n\n"))
    yield _options(command)
    for name, each in sorted(getattr(command, "commands", {}).items()):
        if not each.hidden:
            yield from _command(each, f"{title} {name}", level + 1)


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


def _options(command: click.Command) -> str:
    shown = [each for each in command.params if isinstance(each, click.Option) and not each.hidden]
    return table(("option", "default", "meaning"), map(_option, shown)) if shown else ""


def _option(option: click.Option) -> tuple[str, str, str]:
    if not option.help:
        raise LookupError(f"add a help text to the option {option.opts[-1]}")
    words = [*sorted(option.opts, key=len), *option.secondary_opts]
    if not option.is_flag:
        kind = "N" if option.type.name.startswith("integer") else option.type.name.upper()
        words[-1] += f" {option.metavar or _choices(option) or kind}"
    meaning, default = split_default(option.help)
    if option.required:
        default = "required"
    # Without a default, click has None or a sentinel, depending on its version.
    elif not (default or option.is_flag) and isinstance(option.default, str | int | float):
        default = f"`{option.default}`" if option.default or option.show_default else ""
    return ", ".join(f"`{word}`" for word in words), default, meaning


def _choices(parameter: click.Parameter) -> str:
    return "|".join(getattr(parameter.type, "choices", ()))

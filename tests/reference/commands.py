"""The reference of commands and flags, from the declarations of `holdfast` and `holdfastd`."""

import inspect
import textwrap
from collections import Counter
from collections.abc import Iterator

import click

from holdfast.client.cli.main import cli as holdfast
from holdfast.server.main import cli as holdfastd
from reference.markdown import page, prose, table

COMMON_FLAG_USES = 30
"""A flag that at least this many commands share is described once, at the top of the page."""

Flag = tuple[str, str]


def pages() -> dict[str, str]:
    """Return the page of all commands, by file name."""
    contexts = [*_walk(holdfast, "holdfast", None), *_walk(holdfastd, "holdfastd", None)]
    uses = Counter(flag for context in contexts for flag in _flags(context))
    common = [flag for flag, count in uses.items() if count >= COMMON_FLAG_USES]
    blocks = [block for context in contexts for block in _command_blocks(context, common)]
    introduction = "This page lists every command and flag. The [CLI guide](cli.md) explains the conventions."
    common_flags = "## Common flags\nMost commands that contact a node accept these flags."
    return {"commands.md": page("Command reference", introduction, common_flags, _flag_table(common), *blocks)}


def _walk(command: click.Command, name: str, parent: click.Context | None) -> Iterator[click.Context]:
    command._help_option = None  # click caches it, without -h if a test has invoked the command without its parent
    context = click.Context(command, info_name=name, parent=parent, **command.context_settings)
    yield context
    if isinstance(command, click.Group):
        for child_name in sorted(command.list_commands(context)):
            child = command.get_command(context, child_name)
            if child is not None and not child.hidden:
                yield from _walk(child, child_name, context)


def _flags(context: click.Context) -> list[Flag]:
    options = [parameter for parameter in context.command.get_params(context) if isinstance(parameter, click.Option)]
    return [record for option in options if (record := option.get_help_record(context))]


def _flag_table(flags: list[Flag]) -> str:
    return table(["flag", "description"], ([f"`{names}`", prose(text)] for names, text in flags))


def _command_blocks(context: click.Context, common: list[Flag]) -> Iterator[str]:
    usage = " ".join([context.command_path, *context.command.collect_usage_pieces(context)])
    yield f"## {context.command_path}\n```text\n{usage}\n```"
    for paragraph in inspect.cleandoc(context.command.help or "").partition("\f")[0].split("\n\n"):
        if paragraph.startswith("\b"):  # click's mark for preformatted text
            yield "```text\n" + textwrap.dedent(paragraph.removeprefix("\b\n")) + "\n```"
        else:
            yield prose(paragraph)
    yield _flag_table([flag for flag in _flags(context) if flag not in common])

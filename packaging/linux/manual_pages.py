"""Writes manual pages from the commands' declarations: `manual_pages.py DIRECTORY`.

Each program has a page, and so has each of its commands, such as holdfast-kv(1), with all subcommands.
"""

import inspect
import os
import sys
import textwrap
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import click

from holdfast import __version__
from holdfast.client.cli.flags import GLOBAL_OPTIONS
from holdfast.client.cli.main import cli as holdfast
from holdfast.client.cli.main import vault_root
from holdfast.server.main import cli as holdfastd

_ESCAPES = str.maketrans(
    {"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", '"': r"\(dq", "~": r"\(ti", "^": r"\(ha"}
)


def pages() -> dict[str, str]:
    """Return the source of each page, by file name."""
    programs = [_context(holdfast, "holdfast"), _context(holdfastd, "holdfastd")]
    vault = _context(vault_root(), "holdfast-vault")
    bodies = {vault: _program(vault, pages_of="holdfast")}
    for program in programs:
        bodies[program] = _program(program, pages_of=program.command_path)
        bodies |= {command: _command(command) for command in _children(program)}
    return {f"{_name(context)}.1": "\n".join([*_head(context), *body, ""]) for context, body in bodies.items()}


def _context(command: click.Command, name: str, parent: click.Context | None = None) -> click.Context:
    return click.Context(command, info_name=name, parent=parent, **command.context_settings)


def _children(context: click.Context) -> Iterator[click.Context]:
    if isinstance(group := context.command, click.Group):
        for name in sorted(group.list_commands(context)):
            command = group.get_command(context, name)
            if command is not None and not command.hidden:
                yield _context(command, name, context)


def _descendants(context: click.Context) -> Iterator[click.Context]:
    for child in _children(context):
        yield child
        yield from _descendants(child)


def _name(context: click.Context) -> str:
    return context.command_path.replace(" ", "-")


def _head(context: click.Context) -> Iterator[str]:
    date = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), UTC).date()
    yield f'.TH {_name(context).upper()} 1 {date} "Holdfast {__version__}" "Holdfast Manual"'
    yield from (".nh", ".ad l", ".SH NAME", f"{_name(context)} \\- {_summary(context)}")
    yield from (".SH SYNOPSIS", _usage(context), ".SH DESCRIPTION", *_description(context))
    if options := _own_options(context):
        yield from (".SH OPTIONS", *options)


def _program(context: click.Context, *, pages_of: str) -> Iterator[str]:
    yield ".SH COMMANDS"
    for child in _children(context):
        yield from (".TP", f".BR {_escape(f'{pages_of}-{child.info_name}')} (1)", _summary(child))
    if pages_of == "holdfast":
        yield from (".SH GLOBAL OPTIONS", "Most commands accept these options.", *_options(GLOBAL_OPTIONS, context))


def _command(context: click.Context) -> Iterator[str]:
    if subcommands := list(_descendants(context)):
        yield ".SH COMMANDS"
    for subcommand in subcommands:
        yield from (f'.SS "{_escape(subcommand.command_path)}"', _usage(subcommand))
        yield from (*_description(subcommand), *_own_options(subcommand))
    yield from (".SH SEE ALSO", f".BR {context.find_root().info_name} (1)")


def _summary(context: click.Context) -> str:
    return _escape(context.command.get_short_help_str(limit=200))


def _usage(context: click.Context) -> str:
    arguments = " ".join(context.command.collect_usage_pieces(context))
    return f"\\fB{_escape(context.command_path)}\\fR {_escape(arguments)}"


def _description(context: click.Context) -> Iterator[str]:
    for paragraph in inspect.cleandoc(context.command.help or "").partition("\f")[0].split("\n\n"):
        yield ".PP"
        if paragraph.startswith("\b"):  # click's mark for preformatted text
            yield from (".EX", *map(_escape, textwrap.dedent(paragraph.removeprefix("\b\n")).splitlines()), ".EE")
        else:
            yield _escape(" ".join(paragraph.split()))


def _own_options(context: click.Context) -> list[str]:
    return list(_options(context.command.params, context))


def _options(parameters: Iterable[click.Parameter], context: click.Context) -> Iterator[str]:
    for parameter in parameters:
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context)):
            names, text = record
            yield from (".TP", f"\\fB{_escape(names)}\\fR", _escape(" ".join(text.split())))


def _escape(text: str) -> str:
    """Return one line of text that roff prints literally."""
    escaped = text.translate(_ESCAPES)
    return f"\\&{escaped}" if escaped.startswith(".") else escaped


if __name__ == "__main__":
    directory = Path(sys.argv[1])
    directory.mkdir(parents=True, exist_ok=True)
    for file, source in pages().items():
        (directory / file).write_text(source)

"""The classes of all commands and groups: they accept the global flags, and import subcommands on first use."""

import importlib
from collections.abc import Mapping
from typing import Any

import click
from click.shell_completion import CompletionItem

from holdfast.client.cli.app import App
from holdfast.client.cli.flags import APPROVAL_OPTIONS, CONTEXT_OPTION, GLOBAL_OPTIONS
from holdfast.client.cli.output.errors import (
    EXIT_LOCAL,
    ReplacementOutput,
    RequestDenied,
)
from holdfast.client.config import (
    TOKEN_FILE_NAME,
)

SETTINGS = {"help_option_names": ["-h", "--help"]}


def begin_command(app: App, ctx: click.Context) -> None:
    """Name the command that runs, and check its line. A group that runs without a subcommand calls this itself."""
    app.command = ctx.command_path.partition(" ")[2]
    app.require_printable(ctx)
    if app.may_have_doubtful_values():
        from holdfast.client.cli.input.doubtful_values import report_doubtful_values

        report_doubtful_values(app, ctx.params)


def _has_empty(value: object) -> bool:
    texts = value if isinstance(value, list | tuple) else [value]
    return any(isinstance(text, str) and not text.strip() for text in texts)


def _name_parameter(parameter: click.Parameter) -> str:
    return max(parameter.opts, key=len)[1:] if isinstance(parameter, click.Option) else "an argument"


class _Common(click.Command):
    """A command that accepts the global flags in any position and lists them separately in its help."""

    def get_help_option_names(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """Return the same names for every context: click caches the help option of the first one."""
        return list(SETTINGS["help_option_names"])

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        own = super().get_params(ctx)
        taken = {name for option in own for name in option.opts}  # a command's own flag overrides a global one
        if (app := ctx.find_object(App)) is not None and app.vault_name:
            taken.update(name for option in (CONTEXT_OPTION, *APPROVAL_OPTIONS) for name in option.opts)
        common: list[click.Parameter] = [option for option in GLOBAL_OPTIONS if not taken.intersection(option.opts)]
        return [*own[:-1], *common, *own[-1:]] if own else common

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and note those that are empty before their types convert them."""
        if not ctx.resilient_parsing and not all(word.rpartition("=")[2].strip() for word in args):
            values, _, parameters = self.make_parser(ctx).parse_args(list(args))
            empty = [parameter for parameter in parameters if _has_empty(values.get(parameter.name or ""))]
            ctx.ensure_object(App).empty_parameters += map(_name_parameter, empty)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, or print the request or the wrapping token that replaces its output."""
        app = ctx.ensure_object(App)
        if not isinstance(self, click.Group):
            begin_command(app, ctx)
        try:
            return super().invoke(ctx)
        except ReplacementOutput as instead:
            instead.show(app, str(ctx.params.get("field") or ""))
            return None
        except RequestDenied as denial:
            from holdfast.client.cli.requests.printable import find_obstacle

            if not isinstance(self, click.Group):
                denial.can_print_policy = not find_obstacle(ctx, as_policy=True)
            raise

    def get_help(self, ctx: click.Context) -> str:
        """Return the help, with the examples and the variables of the program that runs."""
        app = ctx.find_object(App)
        text = super().get_help(ctx)
        if app is None or not app.vault_name:
            return text
        return app.reword(text).replace(" holdfast ", f" {app.program} ").replace(TOKEN_FILE_NAME, ".vault-token")

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if isinstance(self, click.Group):
            self.format_commands(ctx, formatter)
        own: list[tuple[str, str]] = []
        common: list[tuple[str, str]] = []
        for parameter in self.get_params(ctx):
            record = parameter.get_help_record(ctx)
            if record is not None and isinstance(parameter, click.Option):
                (common if parameter in GLOBAL_OPTIONS else own).append(record)
        for title, records in (("Options", own), ("Global options", common)):
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem[str]]:
        """Complete subcommands or, after a dash, flags in Vault's style: `-field=`."""
        if not incomplete.startswith("-"):
            return [item for item in super().shell_complete(ctx, incomplete) if not item.value.startswith("-")]
        dashes = "--" if incomplete.startswith("--") else "-"
        return [
            CompletionItem(flag, help=option.help)
            for option in self.get_params(ctx)
            if isinstance(option, click.Option) and not option.hidden
            for name in (*option.opts, *option.secondary_opts)
            if name.startswith("--")
            and (flag := f"{dashes}{name[2:]}{'' if option.is_flag else '='}").startswith(incomplete)
        ]


class Command(_Common):
    """A command that accepts the global flags."""

    local_exit_code = EXIT_LOCAL
    """The exit code for an error in its command line, its settings or its files."""


class Group(_Common, click.Group):
    """A command group. Subcommands registered with `add_later` are imported on first use."""

    command_class = Command
    group_class = type

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._import_paths: dict[str, str] = {}

    def add_later(self, places: Mapping[str, str]) -> None:
        """Register commands by import path: `{"kv": "holdfast.client.cli.kv.commands:kv"}`."""
        self._import_paths.update(places)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """Return the sorted names of all subcommands."""
        return sorted({*self.commands, *self._import_paths})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002
        """Return the subcommand with this name, or None."""
        return self.part(cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve the first argument to a subcommand. The error for an unknown name suggests similar commands."""
        name = args[0]
        if not ctx.resilient_parsing and not name.startswith("-") and self.part(name) is None:
            from holdfast.client.cli.input.alternatives import find_alternative, find_similar

            if advice := find_alternative([*ctx.command_path.split()[1:], *args[:2]]):
                ctx.fail(f"No such command '{name}'. {advice}")
            related = [*self.find_command_lines(name), *find_similar(name, self.list_commands(ctx))]
            suggestions = [f"{ctx.command_path} {line}" for line in related]
            hint = f" Did you mean `{'` or `'.join(suggestions[:3])}`?" if suggestions else ""
            ctx.fail(f"No such command '{name}'.{hint}")
        return super().resolve_command(ctx, args)

    def find_command_lines(self, name: str) -> list[str]:
        """Return the full command lines of all nested commands with this name, shortest first."""
        below = {part: self.part(part) for part in {*self.commands, *self._import_paths}}
        lines = [
            f"{part} {line}"
            for part, group in below.items()
            if isinstance(group, Group)
            for line in group.find_command_lines(name)
        ]
        if name in below:
            lines.append(name)
        return sorted(lines, key=lambda line: (line.count(" "), line))

    def part(self, name: str) -> click.Command | None:
        """Return the subcommand with this name, importing it if necessary, or None."""
        if name not in self.commands and name in self._import_paths:
            module, _, attribute = self._import_paths[name].partition(":")
            self.add_command(getattr(importlib.import_module(module), attribute), name)
        return self.commands.get(name)

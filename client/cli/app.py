"""What every command has: the flags accepted anywhere, the client they describe, the terminal, and ways to answer.

Commands get an `App` and use nothing else of the outside world, so that tests can give them another one.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
from click.shell_completion import CompletionItem

from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import FILE_BYTES_MAX, GivenData, decode_text, parse_data
from holdfast.client.cli.errors import Declined, InPlaceOfAnswer
from holdfast.client.cli.output import Format, raw, to_json, to_yaml
from holdfast.client.cli.text import input_line
from holdfast.client.config import TOKEN_FILE_NAME, ClientConfig, lookup
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound

if TYPE_CHECKING:
    from holdfast.client.sync import Client

F = TypeVar("F", bound=Callable[..., Any])


CLI_RETRIES = 4
"""How often a command is repeated after a wait, where nothing else is said: a person waits at the other end."""


_OF_THE_COMMAND = frozenset({"format", "non_interactive", "output_curl", "output_policy", "tls_skip_verify"})
"""Settings that say nothing about the client."""


@dataclass
class App:
    """One run of the command. settings: what the flags said."""

    environment: Mapping[str, str] = field(default_factory=lambda: os.environ, repr=False)
    home: Path = field(default_factory=Path.home)
    settings: dict[str, Any] = field(default_factory=dict, repr=False)

    @property
    def format(self) -> Format:
        """How to answer: `-format`, else HOLDFAST_FORMAT, else a table."""
        chosen = self.settings.get("format") or lookup(self.environment, "FORMAT").lower() or "table"
        if chosen not in set(Format):
            raise LocalError(f"HOLDFAST_FORMAT must be table, json or yaml, not {chosen!r}.", field="format")
        return Format(chosen)

    @property
    def token_file(self) -> Path:
        return self.home / TOKEN_FILE_NAME

    def client(self, **overrides: Any) -> Client:
        """A client as the flags and the environment describe it. Close it, or use it in a `with` block.

        With -output-curl-string and -output-policy it shows the first request and sends none.
        """
        from holdfast.client.cli.command_client import CommandClient, Output

        shown = [output for output in Output if self.settings.get(f"output_{output.value}")]
        return self._connected(lambda config: CommandClient(config, shown[0] if shown else None, self._told), overrides)

    def read(self, path: str) -> dict[str, Any]:
        """The data at a path; see `client.logical`."""
        with self.client() as client:
            return client.logical.read(path).data or {}

    def write(self, path: str, data: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Write to a path; returns the answer's data."""
        with self.client() as client:
            return client.logical.write(path, data).data or {}

    def delete(self, path: str, data: Mapping[str, Any] | None = None) -> None:
        """Delete a path."""
        with self.client() as client:
            client.logical.delete(path, data)

    def quiet_client(self, **overrides: Any) -> Client:
        """As `client`, for a command that shows itself what the cluster warns of, and makes many requests."""
        from holdfast.client.sync import Client

        if self.shows_requests or self.config().wrap_ttl_s:
            raise LocalError("this command makes many requests: it takes neither -output-... nor -wrap-ttl.")
        return self._connected(Client, overrides)

    @contextmanager
    def preparing(self, client: Client) -> Iterator[Client]:
        """For what a command has to read before its own request, which alone is shown or wrapped."""
        if not (self.shows_requests or self.config().wrap_ttl_s):
            yield client
            return
        from holdfast.client.sync import Client

        with self._connected(Client, {"wrap_ttl_s": 0}) as other:
            yield other

    @property
    def shows_requests(self) -> bool:
        """Whether the command's request is shown and not sent."""
        return bool(self.settings.get("output_curl") or self.settings.get("output_policy"))

    def _connected(self, make: Callable[[ClientConfig], Client], overrides: Mapping[str, Any]) -> Client:
        config = self.config(**overrides)
        skip = self.settings.get("tls_skip_verify")
        if skip is None:
            skip = lookup(self.environment, "SKIP_VERIFY").lower() in ("1", "t", "true")
        if not skip:
            return make(config)
        from holdfast.client.cli.tls_skip_verify import unverified

        self.warn("the node's certificate is not verified: whoever is in between can read the token.")
        with unverified(config) as trusting:
            return make(trusting)

    def config(self, **overrides: Any) -> ClientConfig:
        """The client's settings. The address flags win over the environment; `overrides` win over both."""
        flags = {key: value for key, value in self.settings.items() if key not in _OF_THE_COMMAND}
        for name in ("ca_file", "client_cert_file", "client_key_file"):
            if flags.get(name):
                flags[name] = Path(flags[name])
        if flags.get("timeout_s"):
            flags["timeout_s"] = parse_duration(flags["timeout_s"], field="-timeout").total_seconds()
        if flags.get("wrap_ttl_s"):
            flags["wrap_ttl_s"] = parse_duration(flags["wrap_ttl_s"], field="-wrap-ttl").total_seconds()
        if not lookup(self.environment, "MAX_RETRIES"):
            flags["max_retries"] = CLI_RETRIES
        return ClientConfig.from_environment(self.environment, home=self.home, **(flags | overrides))

    def show(self, value: object, text: Callable[[], str]) -> None:
        """Answer with `value` in the chosen format; `text` makes the table."""
        match self.format:
            case Format.JSON:
                click.echo(to_json(value))
            case Format.YAML:
                click.echo(to_yaml(value))
            case Format.TABLE:
                click.echo(text())

    def show_field(self, members: Mapping[str, object], name: str) -> None:
        """Answer with one member's bare value; with a newline after it only on a terminal."""
        if name not in members:
            raise NotFound(f"the answer has no field {name!r}.")
        if self.format is Format.TABLE:
            click.echo(raw(members[name]), nl=sys.stdout.isatty())
        else:
            self.show(members[name], str)

    def say(self, text: str) -> None:
        """Print something for people on success, unless JSON or YAML was asked for."""
        if self.format is Format.TABLE:
            click.echo(text)

    def key_share(self, given: str | None, nonce: str = "") -> str:
        """The share that is given, on standard input for "-", or typed unseen. nonce: of the operation it is for."""
        if given is None:
            return hidden((f"Operation nonce: {nonce}\n" if nonce else "") + "Unseal Key (will be hidden): ")
        if given == "-":
            return input_line()
        self.warn("an unseal key is on the command line, where others can see it. Leave it out to be asked for it.")
        return given

    def warn(self, text: str) -> None:
        """A line on standard error, when a person is there to read it."""
        if sys.stderr.isatty():
            click.echo(f"Warning: {text}", err=True)

    def caution(self, text: str) -> None:
        """A line on standard error, for whoever reads it: of what would otherwise go wrong unseen."""
        click.echo(f"Warning: {text}", err=True)

    def _told(self, warning: str) -> None:
        """A warning of the cluster. Programs find it in the answer."""
        if self.format is Format.TABLE:
            self.caution(warning)

    @property
    def interactive(self) -> bool:
        """Whether there is a person to ask."""
        return _person_there()

    def data(self, arguments: tuple[str, ...]) -> GivenData:
        """The data that arguments describe; warns when it holds a secret that others on this machine could see."""
        given = parse_data(arguments, read_input=InputReader().read)
        if given.marked:
            self.caution(
                f"the value of {', '.join(given.marked)} begins with a byte-order mark, as Notepad and PowerShell write"
                " it. It is kept: save the file as UTF-8 without one if it is not meant."
            )
        if given.exposed:
            keys = ", ".join(given.exposed)
            self.warn(
                f"the value of {keys} is on the command line, where the shell's history and other users can see it. "
                f"Write {given.exposed[0]}=- to be asked for it, or {given.exposed[0]}=@file."
            )
        return given

    def confirm(self, question: str, *, yes: bool) -> None:
        """Ask whether to destroy what cannot be had again: on a terminal, unless `-yes` was given. Raises Declined.

        A script is not asked: it says what it means, as Vault's users write theirs.
        """
        if yes or not self.interactive:
            return
        click.echo(f"{question} Type yes to go ahead: ", nl=False, err=True)
        if sys.stdin.readline().strip().lower() != "yes":
            raise Declined("Nothing was done.")


class InputReader:
    """Values from the person (hidden) or, when standard input is a pipe, from the pipe, which can be read once."""

    def __init__(self) -> None:
        self._used = False

    def read(self, key: str) -> str:
        """The value of `key`; an empty key asks for the whole data."""
        if key and _person_there():
            if value := hidden(f"Value of {key} (not shown): "):
                return value
            raise LocalError(f"nothing was entered. Write {key}= for an empty value.", field="data")
        if self._used:
            raise LocalError("standard input can be used for one value only.", field="data")
        self._used = True
        return decode_text(sys.stdin.buffer.read(FILE_BYTES_MAX + 1), "standard input")


def _person_there() -> bool:
    """Whether there is a terminal to ask at, and `-non-interactive` does not forbid it."""
    context = click.get_current_context(silent=True)
    app = None if context is None else context.find_object(App)
    return sys.stdin.isatty() and not (app is not None and app.settings.get("non_interactive"))


def hidden(prompt: str) -> str:
    """A line that the person types unseen. Raises LocalError when there is no terminal to ask at."""
    if not _person_there():
        raise LocalError("there is no terminal to ask at. Give the value on standard input, with `-`.")
    import getpass

    try:
        return getpass.getpass(prompt)
    except EOFError:
        raise LocalError("nothing was entered.") from None


def _remember(context: click.Context, parameter: click.Parameter, value: object) -> None:
    if value is None:
        return
    app = context.ensure_object(App)
    assert parameter.name is not None
    if parameter.name == "token" and not context.resilient_parsing:
        app.warn("the token is on the command line, where others can see it. Use `holdfast login` or HOLDFAST_TOKEN.")
    app.settings[parameter.name] = value


def _global(flag: str, name: str, text: str, *, also: tuple[str, ...] = (), **kwargs: Any) -> click.Option:
    return click.Option([flag, *also, name], callback=_remember, expose_value=False, help=text, **kwargs)


GLOBAL_OPTIONS: tuple[click.Option, ...] = (
    _global("--address", "addresses", "Node to talk to, host:port; several separated by commas.", metavar="ADDRESS"),
    _global("--ca-cert", "ca_file", "The cluster's CA certificate (PEM).", type=click.Path(), metavar="FILE"),
    _global("--client-cert", "client_cert_file", "Client certificate (PEM).", type=click.Path(), metavar="FILE"),
    _global(
        "--client-key", "client_key_file", "Key of the client certificate (PEM).", type=click.Path(), metavar="FILE"
    ),
    _global("--tls-server-name", "tls_server_name", "Name to expect in the node's certificate.", metavar="NAME"),
    _global("--token", "token", "Token to use; better in HOLDFAST_TOKEN or by `holdfast login`.", metavar="TOKEN"),
    _global(
        "--namespace",
        "namespace",
        "Namespace to act in, e.g. team/web.",
        also=("--ns",),
        metavar="NAMESPACE",
        shell_complete=completers.namespaces,
    ),
    _global("--wrap-ttl", "wrap_ttl_s", "Have the answer wrapped for so long, e.g. 5m.", metavar="DURATION"),
    _global("--mfa", "mfa", "Code of a second factor, where a policy wants one.", metavar="METHOD:CODE"),
    _global("--timeout", "timeout_s", "Longest time a call may take, e.g. 10s.", metavar="DURATION"),
    _global("--format", "format", "How to answer.", type=click.Choice([str(choice) for choice in Format])),
    _global(
        "--tls-skip-verify/--no-tls-skip-verify", "tls_skip_verify", "Trust any certificate: for trials.", default=None
    ),
    _global("--non-interactive", "non_interactive", "Ask nothing.", is_flag=True, default=None),
    _global("--output-curl-string", "output_curl", "Show the request as curl, unsent.", is_flag=True, default=None),
    _global("--output-policy", "output_policy", "Show the rule that allows it, unsent.", is_flag=True, default=None),
)


class _Common(click.Command):
    """A command that accepts the global flags wherever they stand and shows its example as it is written."""

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        own = super().get_params(ctx)
        taken = {name for option in own for name in option.opts}  # a command's own meaning of a flag wins
        common: list[click.Parameter] = [option for option in GLOBAL_OPTIONS if not taken.intersection(option.opts)]
        return [*own[:-1], *common, *own[-1:]] if own else common

    def invoke(self, ctx: click.Context) -> Any:
        """Carry the command out; or answer in its place, when its request was shown or its answer is kept wrapped."""
        try:
            return super().invoke(ctx)
        except InPlaceOfAnswer as instead:
            instead.show(ctx.ensure_object(App), str(ctx.params.get("field") or ""))
            return None

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        own: list[tuple[str, str]] = []
        common: list[tuple[str, str]] = []
        for parameter in self.get_params(ctx):
            record = parameter.get_help_record(ctx)
            if record is not None and isinstance(parameter, click.Option):
                (common if parameter in GLOBAL_OPTIONS else own).append(record)
        for title, records in (("Options", own), ("Options of every command", common)):
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)
        if isinstance(self, click.Group):
            self.format_commands(ctx, formatter)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem[str]]:
        """The commands of a group or, after a dash, the flags as Vault's users write them: `-field=`."""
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
    """A command."""


class Group(_Common, click.Group):
    """A group of commands. A line needs one command: those that `add_later` names are imported when asked for."""

    command_class = Command
    group_class = type

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._places: dict[str, str] = {}

    def add_later(self, places: Mapping[str, str]) -> None:
        """Add commands by where they are defined: `{"kv": "holdfast.client.cli.kv.commands:kv"}`."""
        self._places.update(places)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """The names of all commands, sorted."""
        return sorted({*self.commands, *self._places})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002
        """The command of a name, or None."""
        return self.part(cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """The command that a line begins with. Where there is none, the error names those that may be meant."""
        name = args[0]
        if not ctx.resilient_parsing and not name.startswith("-") and self.part(name) is None:
            from difflib import get_close_matches

            root = ctx.find_root()
            assert isinstance(root.command, Group)
            meant = [f"{root.info_name} {line}" for line in root.command.lines_ending_in(name)]
            meant += [f"{ctx.command_path} {near}" for near in get_close_matches(name, self.list_commands(ctx))]
            asked = f" Did you mean `{'` or `'.join(meant[:3])}`?" if meant else ""
            ctx.fail(f"No such command '{name}'.{asked}")
        return super().resolve_command(ctx, args)

    def lines_ending_in(self, name: str) -> list[str]:
        """How the commands of this name are typed that are somewhere below this one, the shortest first."""
        below = {part: self.part(part) for part in {*self.commands, *self._places}}
        lines = [
            f"{part} {line}"
            for part, group in below.items()
            if isinstance(group, Group)
            for line in group.lines_ending_in(name)
        ]
        return sorted([name] * (name in below) + lines, key=lambda line: (line.count(" "), line))

    def part(self, name: str) -> click.Command | None:
        """As `get_command`, without a context."""
        if name not in self.commands and name in self._places:
            module, _, attribute = self._places[name].partition(":")
            self.add_command(getattr(importlib.import_module(module), attribute), name)
        return self.commands.get(name)


SETTINGS = {"help_option_names": ["-h", "--help"]}
pass_app = click.make_pass_decorator(App, ensure=True)
yes_option = click.option("--yes", is_flag=True, help="Do not ask.")
unasked_option = click.option("--yes", is_flag=True, expose_value=False, hidden=True, help="Nothing is asked here.")
field_option = click.option("--field", default="", metavar="NAME", help="Print only this field's bare value.")
mount_option = click.option(
    "--mount",
    default="",
    metavar="MOUNT",
    help="The engine's mount; else the path begins with it.",
    shell_complete=completers.mount_names,
)

"""What all commands share: the global flags, the client, prompts and output.

Commands reach the outside world only through an `App`, so that tests can substitute their own.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, cast

import click
from click.shell_completion import CompletionItem

from holdfast.client.cli.completion import completers
from holdfast.client.cli.differences import VAULT_COMMANDS, Difference, Scope
from holdfast.client.cli.input.data import FILE_BYTES_MAX, ParsedData, decode_text, named_values, parse_data
from holdfast.client.cli.input.text import decode_document, decoded, input_line
from holdfast.client.cli.local_ca import trust_local_ca
from holdfast.client.cli.output.errors import (
    LOG_IN_STEP,
    Declined,
    ReplacementOutput,
    RequestDenied,
    format_as_vault,
    format_for_stderr,
)
from holdfast.client.cli.output.formats import Format, raw, to_json, to_yaml
from holdfast.client.config import (
    CONTEXT_VARIABLE,
    CONTEXTS_DIRECTORY_NAME,
    TOKEN_FILE_NAME,
    ClientConfig,
    lookup,
    read_ca_directory,
)
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import HoldfastError, NotFound

if TYPE_CHECKING:
    from holdfast.client.cli.vault.client import VaultClient
    from holdfast.client.contexts.model import Context
    from holdfast.client.sync import Client

F = TypeVar("F", bound=Callable[..., Any])


CLI_RETRIES = 4
"""The default number of retries. It is low because a user is waiting."""


_CLI_ONLY_SETTINGS = frozenset(
    {"format", "non_interactive", "output_curl", "output_policy", "tls_skip_verify"}
    | {"agent_address", "disable_redirects", "policy_override", "context"}
)
"""Global flags that are not part of the client configuration."""

_SERVICES = ("agent", "proxy")
"""Commands that run unattended, so that `holdfast context use` must not move them to another cluster."""


@dataclass
class App:
    """The state of one CLI invocation. `settings` holds the values of the global flags."""

    environment: Mapping[str, str] = field(default_factory=lambda: os.environ, repr=False)
    home: Path = field(default_factory=Path.home)
    settings: dict[str, Any] = field(default_factory=dict, repr=False)
    vault_name: str = ""
    """The name by which `holdfast-vault` was called. It is empty for `holdfast`."""
    command: str = ""
    """The running command, such as "kv get"."""
    login_wrap_ttl_s: float = 0
    """The wrapping TTL of a login's response, which is otherwise never wrapped."""

    @property
    def program(self) -> str:
        """The name of the program."""
        return self.vault_name or "holdfast"

    def follows(self, difference: Difference) -> bool:
        """Return whether to behave as Vault's command in one of the ways in which `holdfast` differs from it."""
        scope = difference.value.scope
        is_in_scope = scope is Scope.ALL_COMMANDS or (scope is Scope.VAULT_COMMANDS and self.command in VAULT_COMMANDS)
        return bool(self.vault_name) and is_in_scope

    @property
    def variables(self) -> Mapping[str, str]:
        """The part of the environment that has the command's settings."""
        if not self.follows(Difference.VARIABLES):
            return self.environment
        return {name: value for name, value in self.environment.items() if name.startswith("VAULT_")}

    @cached_property
    def context(self) -> Context | None:
        """The context that applies. It is read once, so that a confirmation and its request have the same cluster."""
        name = self.settings.get("context")
        is_named = name is not None or self.environment.get(CONTEXT_VARIABLE, "").strip()
        if self.vault_name or not (is_named or os.path.isdir(self.home / CONTEXTS_DIRECTORY_NAME)):
            return None
        from holdfast.client.contexts.selection import choose_context
        from holdfast.client.contexts.store import ContextStore

        return choose_context(
            ContextStore(self.home),
            self.environment,
            name=name,
            addresses=self.settings.get("addresses"),
            uses_selection=self.command not in _SERVICES,
        )

    @property
    def context_label(self) -> str:
        """The start of a confirmation prompt, which names the context if one applies."""
        return "" if self.context is None else f"Context {self.context.name}: "

    @cached_property
    def stored_token(self) -> str:
        """The token of `Difference.TOKEN_STORE`. A token helper runs only once."""
        from holdfast.client.cli.vault.settings import token_store

        return token_store(self).get()

    @property
    def format(self) -> Format:
        """The output format: `-format`, else HOLDFAST_FORMAT, else table."""
        chosen = self.settings.get("format") or lookup(self.variables, "FORMAT").lower() or "table"
        if chosen not in set(Format):
            raise LocalError(f"HOLDFAST_FORMAT must be table, json or yaml, not {chosen!r}.", field="format")
        return Format(chosen)

    @property
    def token_file(self) -> Path:
        return self.home / TOKEN_FILE_NAME

    def client(self, **overrides: Any) -> Client:
        """Return a client configured from the flags and the environment. The caller must close it.

        With -output-curl-string or -output-policy, the client prints the first request instead of sending it.
        """
        if self.follows(Difference.REQUESTS):
            return cast("Client", self.vault_client(**overrides))
        from holdfast.client.cli.requests.command_client import CommandClient, Output

        outputs = [output for output in Output if self.settings.get(f"output_{output.value}")]
        return self._create_client(
            lambda config: CommandClient(config, outputs[0] if outputs else None, self._print_warning), overrides
        )

    def vault_client(self, **overrides: Any) -> VaultClient:
        """Return a client of Vault's HTTP API."""
        from holdfast.client.cli.vault.settings import create_client

        return create_client(self, self.config(**overrides), shows_requests=self.shows_requests)

    def read(self, path: str) -> dict[str, Any]:
        """Read a path and return the response data."""
        with self.client() as client:
            return client.logical.read(path).data or {}

    def write(self, path: str, data: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Write to a path and return the response data."""
        with self.client() as client:
            return client.logical.write(path, data).data or {}

    def delete(self, path: str, data: Mapping[str, Any] | None = None) -> None:
        """Delete a path."""
        with self.client() as client:
            client.logical.delete(path, data)

    def without_vault_variables(self) -> App:
        """Return the app without the VAULT_* and BAO_* variables, which describe the source during a migration.

        Both apps then have the same context, so that confirmations and errors name the one that the requests use.
        """
        own = {name: value for name, value in self.environment.items() if not name.startswith(("VAULT_", "BAO_"))}
        app = replace(self, environment=own)
        self.context = app.context
        return app

    def quiet_client(self, make: Callable[[ClientConfig], Client] | None = None, /, **overrides: Any) -> Client:
        """Return a client that does not print warnings, for commands that send many requests.

        make: a subclass of `QuietClient` to use instead.
        """
        from holdfast.client.cli.requests.command_client import QuietClient

        if self.shows_requests or self.config().wrap_ttl_s:
            raise LocalError(
                "this command sends many requests, so it does not support -output-curl-string, -output-policy or"
                " -wrap-ttl."
            )
        return self._create_client(make or QuietClient, overrides)

    @contextmanager
    def preparing(self, client: Client) -> Iterator[Client]:
        """Yield a client for the reads that a command needs before its main request.

        These reads are sent even with -output-curl-string or -output-policy, and their responses are never wrapped.
        """
        if not (self.shows_requests or self.config().wrap_ttl_s):
            yield client
            return
        if self.follows(Difference.REQUESTS):
            from holdfast.client.cli.vault.settings import create_client

            yield cast("Client", create_client(self, self.config(wrap_ttl_s=0), shows_requests=False))
            return
        from holdfast.client.cli.requests.command_client import QuietClient

        with self._create_client(QuietClient, {"wrap_ttl_s": 0}) as other:
            yield other

    @property
    def shows_requests(self) -> bool:
        """Whether the request is printed instead of sent."""
        return bool(self.settings.get("output_curl") or self.settings.get("output_policy"))

    @property
    def shows_policy(self) -> bool:
        """Whether the request is printed as a policy. -output-curl-string takes precedence."""
        return self.shows_requests and not self.settings.get("output_curl")

    def require_printable(self, context: click.Context) -> None:
        """Raise LocalError if the request is to be printed, and the command does not support that."""
        if self.shows_requests:
            from holdfast.client.cli.requests.printable import find_obstacle

            if obstacle := find_obstacle(context, as_policy=self.shows_policy):
                raise LocalError(f"{obstacle}. Nothing was done.")

    def _create_client(self, make: Callable[[ClientConfig], Client], overrides: Mapping[str, Any]) -> Client:
        return make(self.connection_config(**overrides))

    def connection_config(self, **overrides: Any) -> ClientConfig:
        """Return `config`, which with -tls-skip-verify trusts the certificate that the node presents."""
        config = self.config(**overrides)
        if self.follows(Difference.ADDRESS):
            from holdfast.client.cli.vault.settings import require_plain_address

            require_plain_address(self)
        if self.settings.get("agent_address"):
            raise LocalError("-agent-address works only with Vault's commands in `holdfast-vault`. Use -address.")
        if not self.skips_verification() or not any(map(config.uses_tls, config.targets)):
            return config
        from holdfast.client.cli.tls_skip_verify import WARNING, trust_presented_certificate

        self.warn(WARNING)
        return trust_presented_certificate(config)

    def skips_verification(self, *, default: bool = False) -> bool:
        """Return whether the flag, the environment or `default` disables TLS verification."""
        skip = self.settings.get("tls_skip_verify")
        if skip is None:
            variable = "" if self.context else lookup(self.variables, "SKIP_VERIFY")
            skip = default or variable.lower() in ("1", "t", "true")
        return bool(skip)

    def config(self, **overrides: Any) -> ClientConfig:
        """Return the client configuration. Flags override the environment, and `overrides` override both."""
        flags = {key: value for key, value in self.settings.items() if key not in _CLI_ONLY_SETTINGS}
        for name in ("ca_file", "client_cert_file", "client_key_file"):
            if flags.get(name):
                flags[name] = Path(flags[name])
        if flags.get("timeout_s"):
            flags["timeout_s"] = parse_duration(flags["timeout_s"], field="-timeout").total_seconds()
        if flags.get("wrap_ttl_s"):
            flags["wrap_ttl_s"] = parse_duration(flags["wrap_ttl_s"], field="-wrap-ttl").total_seconds()
        if (directory := flags.pop("ca_directory", None)) and not flags.get("ca_file"):
            flags["ca_directory"] = Path(directory)
            flags["ca_data"] = read_ca_directory(Path(directory))
        if flags.get("headers"):
            flags["headers"] = tuple(named_values(flags["headers"], "-header=NAME=VALUE", field="-header").items())
        if self.follows(Difference.ADDRESS):
            from holdfast.client.cli.vault.settings import build_config

            return build_config(self, flags, overrides)
        if not lookup(self.variables, "MAX_RETRIES"):
            flags["max_retries"] = CLI_RETRIES
        if self.context is not None:
            from holdfast.client.contexts.selection import context_settings

            return ClientConfig(**context_settings(self.context, self.environment, flags | overrides))
        return trust_local_ca(self.config_without_context(**(flags | overrides)))

    def config_without_context(self, **overrides: Any) -> ClientConfig:
        """Return the configuration from `overrides`, the variables and the token file."""
        return ClientConfig.from_environment({**self.environment, CONTEXT_VARIABLE: ""}, home=self.home, **overrides)

    def show(self, value: object, text: Callable[[], str]) -> None:
        """Print `value` in the selected format. `text` renders the table format."""
        match self.format:
            case Format.JSON:
                click.echo(to_json(value))
            case Format.YAML:
                click.echo(to_yaml(value))
            case Format.TABLE:
                click.echo(text())

    def show_field(self, fields: Mapping[str, object], name: str) -> None:
        """Print the raw value of one field. A newline follows only on a terminal."""
        if self.follows(Difference.EMPTY_RESULT):
            from holdfast.client.cli.vault.output import show_field

            show_field(self, fields, name)
            return
        if name not in fields:
            raise NotFound(f"the response has no field {name!r}.")
        if self.format is Format.TABLE:
            click.echo(raw(fields[name]), nl=sys.stdout.isatty(), color=True)  # or click strips escape sequences
        else:
            self.show(fields[name], str)

    def print_message(self, text: str, *, vault: str = "") -> None:
        """Print a success message, unless the format is JSON or YAML. Vault's command prints `vault`, in any format."""
        if vault and self.follows(Difference.OUTPUT):
            click.echo(vault)
        elif self.format is Format.TABLE:
            click.echo(text)

    def print_error(self, error: HoldfastError) -> None:
        """Print an error to standard error."""
        is_vault = self.follows(Difference.ERRORS)
        text = format_as_vault(error) if is_vault else format_for_stderr(error, self.error_format)
        with suppress(LocalError):
            if not isinstance(error, LocalError) and self.context is not None:
                text = text.replace(LOG_IN_STEP, f"run `holdfast login -context={self.context.name}`")
                text += "" if self.error_format is Format.JSON else f"\nContext: {self.context.name}"
        has_stored_names = is_vault and not isinstance(error, LocalError)
        click.echo(text if has_stored_names else self.reword(text), err=True)

    @property
    def error_format(self) -> Format:
        """The format of errors, also of one about the selected format."""
        try:
            return Format.TABLE if self.follows(Difference.ERRORS) else self.format
        except HoldfastError:
            return Format.TABLE

    def reword(self, text: str) -> str:
        """Return help or advice with the names of the variables that this program reads."""
        if not self.follows(Difference.VARIABLES):
            return text
        return text.replace("HOLDFAST_", "VAULT_").replace("holdfast login", f"{self.program} login")

    def key_share(self, arguments: str | None, nonce: str = "") -> str:
        """Return the key share that was given as the command's argument (`arguments`).

        "-" reads it from standard input. None asks for it at a hidden prompt, which shows `nonce` if there is one.
        """
        if arguments is None:
            return hidden((f"Operation nonce: {nonce}\n" if nonce else "") + "Unseal Key (will be hidden): ")
        if arguments == "-":
            return input_line()
        self.warn("an unseal key is on the command line, where other users can see it. Omit it to be prompted.")
        return arguments

    def warn(self, text: str) -> None:
        """Print a warning to standard error if that is a terminal."""
        if sys.stderr.isatty():
            click.echo(f"Warning: {text}", err=True)

    def caution(self, text: str) -> None:
        """Print a warning to standard error, even if that is not a terminal."""
        click.echo(f"Warning: {text}", err=True)

    def _print_warning(self, warning: str) -> None:
        """Print a warning from the cluster. In JSON and YAML it is part of the response instead."""
        if self.format is Format.TABLE:
            self.caution(warning)

    @property
    def interactive(self) -> bool:
        """Whether the user can be prompted."""
        return _can_prompt()

    def data(self, arguments: tuple[str, ...], file_format: str | None = None) -> ParsedData:
        """Parse data arguments, and warn about secrets that are visible on the command line."""
        parsed = parse_data(arguments, read_input=InputReader().read, file_format=file_format)
        for note in parsed.notes:
            self.caution(note)
        if parsed.marked:
            self.caution(
                f"the value of {', '.join(parsed.marked)} begins with a byte-order mark, which Notepad and"
                " PowerShell add. The mark is stored with the value. To avoid that, save the file as UTF-8"
                " without a BOM."
            )
        if parsed.exposed:
            keys = ", ".join(parsed.exposed)
            self.warn(
                f"the value of {keys} is on the command line, where the shell history and other users can see"
                f" it. Use {parsed.exposed[0]}=- to be prompted, or {parsed.exposed[0]}=@file."
            )
        return parsed

    def confirm(self, question: str, *, yes: bool) -> None:
        """Ask the user to confirm an irreversible action, unless `-yes` was given. Raises Declined.

        There is no prompt for a request that is only printed, nor without a terminal, so that scripts written for Vault
        run unchanged.
        """
        if yes or self.shows_requests or not self.interactive or self.follows(Difference.PROMPTS):
            return
        click.echo(f"{self.context_label}{question} Type yes to continue: ", nl=False, err=True)
        if sys.stdin.readline().strip().lower() != "yes":
            raise Declined("Nothing was done.")


class InputReader:
    """Reads values from a hidden prompt or, if standard input is a pipe, once from the pipe."""

    def __init__(self) -> None:
        self._used = False

    def read(self, key: str) -> str:
        """Return the value for `key`. An empty key reads the whole data object."""
        if key and _can_prompt():
            if value := hidden(f"Value of {key} (will be hidden): "):
                return value
            raise LocalError(f"nothing was entered. Use {key}= for an empty value.", field="data")
        if self._used:
            raise LocalError("standard input can be used for one value only.", field="data")
        self._used = True
        content = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
        return decode_text(content, "standard input", decoded if key else decode_document)


def _can_prompt() -> bool:
    """Return whether standard input is a terminal and `-non-interactive` is not set."""
    context = click.get_current_context(silent=True)
    app = None if context is None else context.find_object(App)
    return sys.stdin.isatty() and not (app is not None and app.settings.get("non_interactive"))


def hidden(prompt: str) -> str:
    """Prompt for a line without echo. Raises LocalError if there is no terminal."""
    if not _can_prompt():
        raise LocalError("cannot prompt without a terminal. Pass `-` to read the value from standard input.")
    import getpass

    try:
        return getpass.getpass(prompt)
    except EOFError:
        raise LocalError("nothing was entered.") from None


def _store_global_flag(context: click.Context, parameter: click.Parameter, value: object) -> None:
    if value is None or value == ():
        return
    app = context.ensure_object(App)
    assert parameter.name is not None
    if parameter.name == "token" and not context.resilient_parsing:
        app.warn(
            "the token is on the command line, where other users can see it. Use `holdfast login` or HOLDFAST_TOKEN."
        )
    app.settings[parameter.name] = value


def _global(flag: str, name: str, text: str, *, also: tuple[str, ...] = (), **kwargs: Any) -> click.Option:
    return click.Option([flag, *also, name], callback=_store_global_flag, expose_value=False, help=text, **kwargs)


_CONTEXT_OPTION = _global(
    "--context",
    "context",
    "Context to use; see `holdfast context`.",
    metavar="NAME",
    shell_complete=completers.contexts,
)

GLOBAL_OPTIONS: tuple[click.Option, ...] = (
    _CONTEXT_OPTION,
    _global("--address", "addresses", "Node address as host:port, or a comma-separated list.", metavar="ADDRESS"),
    _global("--ca-cert", "ca_file", "The cluster's CA certificate (PEM).", type=click.Path(), metavar="FILE"),
    _global("--ca-path", "ca_directory", "Directory of CA certificates (PEM).", type=click.Path(), metavar="DIRECTORY"),
    _global("--client-cert", "client_cert_file", "Client certificate (PEM).", type=click.Path(), metavar="FILE"),
    _global(
        "--client-key",
        "client_key_file",
        "Private key of the client certificate (PEM).",
        type=click.Path(),
        metavar="FILE",
    ),
    _global("--tls-server-name", "tls_server_name", "Host name to verify in the node's certificate.", metavar="NAME"),
    _global("--token", "token", "Token. Prefer HOLDFAST_TOKEN or `holdfast login`.", metavar="TOKEN"),
    _global(
        "--namespace",
        "namespace",
        "Namespace of the request, e.g. team/web.",
        also=("--ns",),
        metavar="NAMESPACE",
        shell_complete=completers.namespaces,
    ),
    _global("--wrap-ttl", "wrap_ttl_s", "Wrap the response in a token with this TTL, e.g. 5m.", metavar="DURATION"),
    _global("--mfa", "mfa", "MFA passcode, for paths whose policy requires MFA.", metavar="METHOD:CODE"),
    _global(
        "--header", "headers", "Header to add to each request. Can be repeated.", multiple=True, metavar="NAME=VALUE"
    ),
    _global("--agent-address", "agent_address", "Address of an agent or proxy.", hidden=True),
    _global("--disable-redirects", "disable_redirects", "Follow no redirect.", is_flag=True, default=None, hidden=True),
    _global("--policy-override", "policy_override", "No effect.", is_flag=True, default=None, hidden=True),
    _global("--timeout", "timeout_s", "Request timeout, including retries, e.g. 10s.", metavar="DURATION"),
    _global(
        "--format",
        "format",
        "Output format.",
        type=click.Choice([str(choice) for choice in Format], case_sensitive=False),
    ),
    _global(
        "--tls-skip-verify/--no-tls-skip-verify",
        "tls_skip_verify",
        "Disable TLS certificate verification (insecure).",
        default=None,
    ),
    _global("--non-interactive", "non_interactive", "Never prompt for input.", is_flag=True, default=None),
    _global(
        "--output-curl-string",
        "output_curl",
        "Print the request as a curl command instead of sending it.",
        is_flag=True,
        default=None,
    ),
    _global(
        "--output-policy",
        "output_policy",
        "Print the policy that the request needs instead of sending it.",
        is_flag=True,
        default=None,
    ),
)


class _Common(click.Command):
    """A command that accepts the global flags in any position and lists them separately in its help."""

    def get_help_option_names(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """Return the same names for every context: click caches the help option of the first one."""
        return list(SETTINGS["help_option_names"])

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        own = super().get_params(ctx)
        taken = {name for option in own for name in option.opts}  # a command's own flag overrides a global one
        if (app := ctx.find_object(App)) is not None and app.vault_name:
            taken.update(_CONTEXT_OPTION.opts)
        common: list[click.Parameter] = [option for option in GLOBAL_OPTIONS if not taken.intersection(option.opts)]
        return [*own[:-1], *common, *own[-1:]] if own else common

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, or print the request or the wrapping token that replaces its output."""
        app = ctx.ensure_object(App)
        if not isinstance(self, click.Group):
            app.command = ctx.command_path.partition(" ")[2]
            app.require_printable(ctx)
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
        return sorted([name] * (name in below) + lines, key=lambda line: (line.count(" "), line))

    def part(self, name: str) -> click.Command | None:
        """Return the subcommand with this name, importing it if necessary, or None."""
        if name not in self.commands and name in self._import_paths:
            module, _, attribute = self._import_paths[name].partition(":")
            self.add_command(getattr(importlib.import_module(module), attribute), name)
        return self.commands.get(name)


SETTINGS = {"help_option_names": ["-h", "--help"]}
pass_app = click.make_pass_decorator(App, ensure=True)
yes_option = click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
ignored_yes_option = click.option(
    "--yes", is_flag=True, expose_value=False, hidden=True, help="No effect: this command does not prompt."
)
field_option = click.option("--field", default="", metavar="NAME", help="Print only the raw value of this field.")
raw_format_option = click.option(
    "--format",
    type=click.Choice([*map(str, Format), "raw"], case_sensitive=False),
    callback=_store_global_flag,
    expose_value=False,
    help="Output format. With raw, the HTTP response's body is printed unchanged.",
)
mount_option = click.option(
    "--mount",
    default="",
    metavar="MOUNT",
    help="Mount path of the engine. Without it, PATH starts with the mount.",
    shell_complete=completers.mount_names,
)

"""What all commands share: the client, prompts and output.

Commands reach the outside world only through an `App`, so that tests can substitute their own.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.data import FILE_BYTES_MAX, ParsedData, decode_data, parse_data
from holdfast.client.cli.input.text import input_line
from holdfast.client.cli.output.errors import (
    LOG_IN_STEP,
    Declined,
    format_as_vault,
    format_for_stderr,
)
from holdfast.client.cli.output.formats import Format, plain, raw, to_json, to_yaml
from holdfast.client.cli.target import Target
from holdfast.client.config import (
    ClientConfig,
    lookup,
)
from holdfast.client.local_errors import ApprovalRequired, LocalError
from holdfast.proto.errors import HoldfastError, NotFound

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.cli.requests.command_client import QuietClient
    from holdfast.client.cli.vault.client import VaultClient
    from holdfast.client.sync import Client


class App(Target):
    """A command's access to the cluster and the terminal."""

    @property
    def format(self) -> Format:
        """The output format: `-format`, else HOLDFAST_FORMAT, else table."""
        chosen = self.settings.get("format") or lookup(self.variables, "FORMAT").lower() or "table"
        if chosen not in set(Format):
            raise LocalError(f"HOLDFAST_FORMAT must be table, json or yaml, not {chosen!r}.", field="format")
        return Format(chosen)

    def client(self, **overrides: Any) -> ApiClient:
        """Return the client that this program uses for the command. The caller must close it.

        With -output-curl-string or -output-policy, the client prints the first request instead of sending it.
        """
        return self.vault_client(**overrides) if self.follows(Difference.REQUESTS) else self.grpc_client(**overrides)

    def grpc_client(self, **overrides: Any) -> Client:
        """Return the client of `holdfast`, which also has the typed calls, such as `kv` and `sys`."""
        from holdfast.client.cli.requests.grpc_import import import_grpc

        import_grpc()
        from holdfast.client.cli.requests.command_client import CommandClient, Output

        outputs = [output for output in Output if self.settings.get(f"output_{output.value}")]
        output = outputs[0] if outputs else None
        names_address = output is Output.CURL and self.address_overrides_context
        return self._create_client(
            lambda config: CommandClient(config, output, self._print_warning, names_address=names_address), overrides
        )

    def vault_client(self, **overrides: Any) -> VaultClient:
        """Return a client of Vault's HTTP API."""
        from holdfast.client.cli.vault.connection import create_client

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

    def quiet_client(self, make: Callable[[ClientConfig], QuietClient] | None = None, /, **overrides: Any) -> Client:
        """Return a client that does not print warnings, for commands that send many requests.

        make: creates the `QuietClient`, if that needs further arguments.
        """
        from holdfast.client.cli.requests.command_client import QuietClient

        if self.replaces_responses:
            raise LocalError(
                "this command sends many requests, so it does not support -output-curl-string, -output-policy or"
                " -wrap-ttl."
            )
        return self._create_client(make or QuietClient, overrides)

    @property
    def replaces_responses(self) -> bool:
        """Whether the command prints its request or a wrapping token instead of a response."""
        return bool(self.shows_requests or self.config().wrap_ttl_s)

    @contextmanager
    def preparing(self, client: Client) -> Iterator[Client]:
        """Yield a client for the reads that a command needs before its main request.

        These reads are sent even with -output-curl-string or -output-policy, and their responses are never wrapped.
        """
        if not self.replaces_responses:
            yield client
            return
        from holdfast.client.cli.requests.command_client import QuietClient

        with self._create_client(QuietClient, {"wrap_ttl_s": 0}) as other:
            yield other

    def require_printable(self, context: click.Context) -> None:
        """Raise LocalError if the request is to be printed, and the command does not support that."""
        if self.shows_requests:
            from holdfast.client.cli.requests.printable import find_obstacle

            if obstacle := find_obstacle(context, as_policy=self.shows_policy):
                raise LocalError(f"{obstacle}. Nothing was done.")

    def _create_client(self, make: Callable[[ClientConfig], QuietClient], overrides: Mapping[str, Any]) -> Client:
        config = self.connection_config(**overrides)
        waits = self.settings.get("wait_for_approval")
        if waits and config.wrap_ttl_s:
            raise LocalError("-wait-for-approval cannot be combined with -wrap-ttl.", field="wrap_ttl")
        client = make(config)
        client.approval_reason = self.settings.get("approval_reason", "")
        client.announce_wait = self._announce_wait if waits else None
        return client

    def _announce_wait(self, held: ApprovalRequired) -> None:
        text = f"Waiting for {held.approvers} to run `holdfast request approve {held.id}`. Ctrl-C keeps the request."
        click.echo(plain(text), err=True)

    def show(self, value: object, text: Callable[[], str]) -> None:
        """Print `value` in the selected format. `text` renders the table format."""
        match self.format:
            case Format.JSON:
                click.echo(to_json(value))
            case Format.YAML:
                click.echo(to_yaml(value))
            case Format.TABLE:
                click.echo(text())

    def show_data(self, data: object, text: Callable[[], str]) -> None:
        """Like `show`, but JSON and YAML have the keys `data` and, if the cluster sent any, `warnings`."""
        self.show({"data": data} | ({"warnings": self.cluster_warnings} if self.cluster_warnings else {}), text)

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
        self.warn_on_terminal(
            "an unseal key is on the command line, where other users can see it. Omit it to be prompted."
        )
        return arguments

    def _print_warning(self, warning: str) -> None:
        """Print a warning from the cluster. In JSON and YAML it is part of the response instead."""
        if self.format is Format.TABLE:
            self.caution(warning)
        else:
            self.cluster_warnings.append(warning)

    def print_cluster_warnings(self) -> None:
        """Print to standard error the warnings that `show_data` would otherwise include."""
        while self.cluster_warnings:
            self.caution(self.cluster_warnings.pop(0))

    @property
    def interactive(self) -> bool:
        """Whether the user can be prompted."""
        return _can_prompt()

    def data(self, arguments: tuple[str, ...], file_format: str | None = None) -> ParsedData:
        """Parse data arguments, and warn about secrets that are visible on the command line."""
        overrides = self.follows(Difference.REPEATED_KEYS)
        parsed = parse_data(arguments, read_input=InputReader().read, file_format=file_format, files_override=overrides)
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
            self.warn_on_terminal(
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
        self.print_target()
        click.echo(f"{question} Type yes to continue: ", nl=False, err=True)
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
        return decode_data(content, "standard input")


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


pass_app = click.make_pass_decorator(App, ensure=True)

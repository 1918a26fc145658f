"""The entry points `holdfast` and `holdfast-vault`. `output/errors.py` has the exit codes."""

import contextlib
import gc
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

import click

import holdfast
from holdfast.client.cli.app import App
from holdfast.client.cli.completion.scripts import PROGRAM, VARIABLE
from holdfast.client.cli.differences import VAULT_PROGRAM, VAULT_VERSION, Difference
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.argv import Vocabulary, adapt_switches, adapt_values, normalize
from holdfast.client.cli.output.errors import EXIT_LOCAL, exit_code, show_usage
from holdfast.client.local_errors import LocalError
from holdfast.client.system import process
from holdfast.proto.errors import HoldfastError

_HERE = "holdfast.client.cli"

COMMANDS = {
    "agent": f"{_HERE}.commands.agent:agent",
    "audit": f"{_HERE}.commands.audit:audit",
    "auth": f"{_HERE}.commands.auth:auth",
    "azure-vault": f"{_HERE}.azure_vault.commands:azure_vault",
    "completion": f"{_HERE}.completion.commands:completion",
    "context": f"{_HERE}.commands.context:context",
    "delete": f"{_HERE}.commands.logical:delete",
    "events": f"{_HERE}.commands.events:events",
    "kv": f"{_HERE}.kv.commands:kv",
    "lease": f"{_HERE}.commands.lease:lease",
    "list": f"{_HERE}.commands.logical:list_",
    "login": f"{_HERE}.login.commands:login",
    "migrate": f"{_HERE}.migrate.commands:migrate",
    "monitor": f"{_HERE}.commands.monitor:monitor",
    "namespace": f"{_HERE}.commands.namespace:namespace",
    "network-rule": f"{_HERE}.commands.network_rule:network_rule",
    "notification": f"{_HERE}.commands.notification:notification",
    "operator": f"{_HERE}.operator.commands:operator",
    "patch": f"{_HERE}.commands.logical:patch",
    "path-help": f"{_HERE}.commands.path_help:path_help",
    "person": f"{_HERE}.commands.person:person",
    "plugin": f"{_HERE}.commands.plugin:plugin",
    "policy": f"{_HERE}.commands.policy:policy",
    "print": f"{_HERE}.commands.print_token:print_",
    "proxy": f"{_HERE}.commands.agent:proxy",
    "read": f"{_HERE}.commands.logical:read",
    "request": f"{_HERE}.commands.request:request",
    "report": f"{_HERE}.commands.report:report",
    "run": f"{_HERE}.commands.run:run",
    "scan": f"{_HERE}.commands.scan:scan",
    "secrets": f"{_HERE}.commands.secrets:secrets",
    "server": f"{_HERE}.commands.server:server",
    "ssh": f"{_HERE}.commands.ssh:ssh",
    "status": f"{_HERE}.commands.status:status",
    "token": f"{_HERE}.commands.token:token",
    "transit": f"{_HERE}.commands.transit:transit",
    "unwrap": f"{_HERE}.commands.unwrap:unwrap",
    "write": f"{_HERE}.commands.logical:write",
}
"""The import path of each command. A module is imported only when its command runs."""


@click.group(cls=Group, name=PROGRAM, context_settings=SETTINGS)
@click.version_option(holdfast.__version__, "-v", "--version", message="Holdfast v%(version)s")
def cli() -> None:
    """Holdfast is a clustered secret store.

    Settings are read from HOLDFAST_ADDR, HOLDFAST_TOKEN, HOLDFAST_CACERT and other environment variables. Each falls
    back to the VAULT_ variable of the same name.

    \b
    Examples:
      holdfast status
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv get secret/myapp/db
    """


@click.command(cls=Command, context_settings=SETTINGS)
def version() -> None:
    """Print the Holdfast version.

    \b
    Example:
      holdfast version
    """
    from holdfast import installation

    click.echo(f"Holdfast v{holdfast.__version__}")
    if wrong := installation.overlap():
        click.echo(f"Warning: {wrong}", err=True)


def _configure_completion(context: click.Context, parameter: click.Parameter, value: bool) -> None:  # noqa: FBT001
    if value and not context.resilient_parsing:
        from holdfast.client.cli.completion.commands import set_up

        set_up(context.ensure_object(App), installing=parameter.name == "autocomplete_install")
        context.exit()


cli.add_command(version)
cli.add_later(COMMANDS)
cli.params += [
    click.Option([flag], is_flag=True, is_eager=True, expose_value=False, callback=_configure_completion, help=text)
    for flag, text in (
        ("--autocomplete-install", "Install shell completion for bash, zsh and fish."),
        ("--autocomplete-uninstall", "Uninstall shell completion."),
    )
]


_VAULT_HELP = """Holdfast's command for scripts that were written for Vault.

It reads VAULT_ADDR, VAULT_TOKEN, VAULT_CACERT and Vault's other variables.

\b
Examples:
  holdfast status
  holdfast kv get secret/myapp/db
"""
_EXIT_UNKNOWN_COMMAND = 127
_NOT_IN_VAULT = ("completion", "context", "migrate")


def vault_root() -> Group:
    """Return the root command of `holdfast-vault`."""
    root = Group(name=VAULT_PROGRAM, help=_VAULT_HELP, context_settings=SETTINGS)
    root.add_later({name: path for name, path in COMMANDS.items() if name not in _NOT_IN_VAULT})
    text = f"Vault v{VAULT_VERSION}+holdfast.{holdfast.__version__}"
    root.add_command(Command("version", callback=lambda: click.echo(text), help="Print the version."))
    return click.version_option(text, "-v", "--version", message=text)(root)


def run(arguments: Sequence[str], app: App) -> int:
    """Run one command line, printing any error to standard error.

    Return the exit code, or the negated number of the signal to terminate with.
    """
    root = cli
    if app.follows(Difference.COMMANDS):
        root = vault_root()
    if app.follows(Difference.SWITCHES):
        arguments = adapt_switches(arguments)
    try:
        words = normalize(arguments, Vocabulary.of_line(root, arguments))
        if words[:1] == ["kv"] and app.follows(Difference.PRINTED_DEFAULTS):
            words = adapt_values(words)
        result = root.main(words, prog_name=app.program, standalone_mode=False, obj=app)
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message())
        return EXIT_LOCAL
    except click.ClickException as error:
        click.echo(show_usage(error, app.error_format), err=True)
        is_unknown = arguments and not arguments[0].startswith("-") and root.part(arguments[0]) is None
        if is_unknown and app.follows(Difference.COMMANDS):
            return _EXIT_UNKNOWN_COMMAND
        return _find_local_exit_code(arguments)
    except HoldfastError as error:
        app.print_error(error)
        return _find_local_exit_code(arguments) if isinstance(error, LocalError) else exit_code(error)
    except OSError as error:
        if error.filename is None:
            raise
        app.print_error(LocalError(f"cannot access {error.filename}: {error.strerror}.", field="file"))
        return _find_local_exit_code(arguments)
    except click.Abort, KeyboardInterrupt:
        click.echo("Interrupted.", err=True)
        return -signal.SIGINT
    return result if isinstance(result, int) else 0


def _find_local_exit_code(arguments: Sequence[str]) -> int:
    """Return the code of the command that the line names. A bad flag can end the parsing before that is reached."""
    command: click.Command = cli
    for word in arguments:
        if isinstance(command, Group):
            command = command.part(word) or command
    return command.local_exit_code if isinstance(command, Command) else EXIT_LOCAL


def _handle_completion(app: App) -> bool:
    """Handle a shell completion request. Return whether this invocation was one."""
    if not app.environment.get(VARIABLE):
        return False
    from holdfast.client.cli.completion.commands import handle_shell_request

    return handle_shell_request(cli, app)


def main() -> None:
    """Run the `holdfast` console script."""
    _run_and_exit(vault_name="")


def main_as_vault() -> None:
    """Run the `holdfast-vault` console script, which may be linked as `vault`."""
    _run_and_exit(vault_name="vault" if Path(sys.argv[0]).stem == "vault" else VAULT_PROGRAM)


def _run_and_exit(*, vault_name: str) -> None:
    gc.set_threshold(100_000)  # imports create many objects, none of them garbage
    process.prepare_streams()
    app = App(vault_name=vault_name)
    try:
        code = 0 if _handle_completion(app) else run(sys.argv[1:], app)
        if code != -signal.SIGINT:  # after Ctrl-C, do not wait for a reader that has stalled
            sys.stdout.flush()
    except KeyboardInterrupt:
        code = -signal.SIGINT
    except OSError as error:
        if process.is_out_of_space(error):
            problem = f"cannot write the output or a file: {error.strerror}. What was written is incomplete."
            with contextlib.suppress(OSError):  # standard error may be on the same disk
                app.print_error(LocalError(f"{problem} Any change to the cluster remains. Free some space."))
        elif not process.is_broken_pipe(error):  # the reader closed the pipe, as `| head` does
            raise
        # Keep Python from reporting the unflushed output at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        code = _find_local_exit_code(sys.argv[1:])
    with contextlib.suppress(OSError):
        sys.stderr.flush()
    # Skip the cleanup of Python and gRPC, which is unnecessary and takes a tenth of a command's run time.
    process.exit_now(code)


if __name__ == "__main__":
    main()

"""The `holdfast` command: its parts, and what becomes of errors. Exit codes: 0 done, 1 local error, 2 remote error."""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import sys
from collections.abc import Sequence

import click

import holdfast
from holdfast import installation
from holdfast.client.cli.app import SETTINGS, App, Command, Group
from holdfast.client.cli.argv import Vocabulary, normalize
from holdfast.client.cli.completion.scripts import PROGRAM, VARIABLE
from holdfast.client.cli.errors import EXIT_LOCAL, exit_code, show_usage, tell
from holdfast.client.cli.output import Format
from holdfast.proto.errors import HoldfastError

_HERE = "holdfast.client.cli"

COMMANDS = {
    "agent": f"{_HERE}.agent:agent",
    "audit": f"{_HERE}.audit:audit",
    "auth": f"{_HERE}.auth:auth",
    "completion": f"{_HERE}.completion.commands:completion",
    "delete": f"{_HERE}.logical:delete",
    "kv": f"{_HERE}.kv.commands:kv",
    "lease": f"{_HERE}.lease:lease",
    "list": f"{_HERE}.logical:list_",
    "login": f"{_HERE}.login.commands:login",
    "migrate": f"{_HERE}.migrate.commands:migrate",
    "namespace": f"{_HERE}.namespace:namespace",
    "network-rule": f"{_HERE}.network_rule:network_rule",
    "operator": f"{_HERE}.operator.commands:operator",
    "patch": f"{_HERE}.logical:patch",
    "path-help": f"{_HERE}.path_help:path_help",
    "plugin": f"{_HERE}.plugin:plugin",
    "policy": f"{_HERE}.policy:policy",
    "print": f"{_HERE}.print_token:print_",
    "read": f"{_HERE}.logical:read",
    "run": f"{_HERE}.run:run",
    "scan": f"{_HERE}.scan:scan",
    "secrets": f"{_HERE}.secrets:secrets",
    "server": f"{_HERE}.server:server",
    "status": f"{_HERE}.status:status",
    "token": f"{_HERE}.token:token",
    "transit": f"{_HERE}.transit:transit",
    "unwrap": f"{_HERE}.unwrap:unwrap",
    "write": f"{_HERE}.logical:write",
}
"""Where each command is. A module is imported when its command is given."""


@click.group(cls=Group, name=PROGRAM, context_settings=SETTINGS)
@click.version_option(holdfast.__version__, "-v", "--version", message="Holdfast v%(version)s")
def cli() -> None:
    """Holdfast keeps secrets in a cluster.

    Settings come from HOLDFAST_ADDR, HOLDFAST_TOKEN, HOLDFAST_CACERT and others, each falling back to its VAULT_ twin.

    \b
    Examples:
      holdfast status
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv get secret/myapp/db
    """


@click.command(cls=Command, context_settings=SETTINGS)
def version() -> None:
    """Show this command's version.

    \b
    Example:
      holdfast version
    """
    click.echo(f"Holdfast v{holdfast.__version__}")
    if wrong := installation.overlap():
        click.echo(f"Warning: {wrong}", err=True)


def _on_request(context: click.Context, parameter: click.Parameter, value: bool) -> None:  # noqa: FBT001
    if value and not context.resilient_parsing:
        from holdfast.client.cli.completion.commands import set_up

        set_up(context.ensure_object(App), installing=parameter.name == "autocomplete_install")
        context.exit()


cli.add_command(version)
cli.add_later(COMMANDS)
cli.params += [
    click.Option([flag], is_flag=True, is_eager=True, expose_value=False, callback=_on_request, help=text)
    for flag, text in (
        ("--autocomplete-install", "Have bash, zsh and fish complete this command."),
        ("--autocomplete-uninstall", "Take that back."),
    )
]


def run(arguments: Sequence[str], app: App) -> int:
    """Carry out one command line; its exit code, or the negative number of a signal to end by. Errors go to standard
    error."""
    try:
        result = cli.main(
            normalize(arguments, Vocabulary.of_line(cli, arguments)),
            prog_name=PROGRAM,
            standalone_mode=False,
            obj=app,
        )
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message())
        return EXIT_LOCAL
    except click.ClickException as error:
        click.echo(show_usage(error, _format(app)), err=True)
        return EXIT_LOCAL
    except HoldfastError as error:
        click.echo(tell(error, _format(app)), err=True)
        return exit_code(error)
    except (click.Abort, KeyboardInterrupt):
        click.echo("Interrupted.", err=True)
        return -signal.SIGINT
    return result if isinstance(result, int) else 0


def _format(app: App) -> Format:
    try:
        return app.format
    except HoldfastError:
        return Format.TABLE


def _asked_by_shell(app: App) -> bool:
    """Answer the script of a shell that completes a line, if it is one that asks. Returns whether it was."""
    if not app.environment.get(VARIABLE):
        return False
    from holdfast.client.cli.completion.commands import answer_shell

    return answer_shell(cli, app)


def main() -> None:
    """The entry point of the console script."""
    gc.set_threshold(100_000)  # importing makes many objects, and none of them to be collected
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:  # closed, as some schedulers do: a connection would take its place
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115
    try:
        app = App()
        code = 0 if _asked_by_shell(app) else run(sys.argv[1:], app)
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader of our output went away, as `| head` does. Python would complain at exit about the rest.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        code = EXIT_LOCAL
    with contextlib.suppress(OSError):
        sys.stderr.flush()
    if code < 0:
        _end_by(signal.Signals(-code))
    # What Python and gRPC would tidy up goes with the process, and takes them a tenth of a command's time.
    os._exit(code if code >= 0 else 128 - code)


def _end_by(number: signal.Signals) -> None:
    """End as a program that does not handle the signal. Only then does a shell end a loop at Ctrl-C, and undo what was
    done to its terminal. Returns where signals end nothing, as in a container's first process."""
    import resource

    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    with contextlib.suppress(OSError):  # SIGKILL has no other handler
        signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


if __name__ == "__main__":
    main()

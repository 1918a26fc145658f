"""The exit codes of diff(1), for commands whose answer is yes or no."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, override

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.groups import Command
from holdfast.client.cli.output.errors import show_usage
from holdfast.client.local_errors import LocalError

EXIT_DIFFERENT = 1
EXIT_TROUBLE = 2


class ComparingCommand(Command):
    """Exits with 2 for a local error too, so that a script cannot take one for a difference."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _reporting_trouble(ctx):
            return super().parse_args(ctx, args)

    @override
    def invoke(self, ctx: click.Context) -> Any:
        with _reporting_trouble(ctx):
            return super().invoke(ctx)


@contextmanager
def _reporting_trouble(context: click.Context) -> Iterator[None]:
    app = context.ensure_object(App)
    try:
        yield
    except click.ClickException as error:
        if context.resilient_parsing:
            raise
        click.echo(show_usage(error, app.error_format), err=True)
        context.exit(EXIT_TROUBLE)
    except LocalError as error:
        app.print_error(error)
        context.exit(EXIT_TROUBLE)
    except OSError as error:
        if error.filename is None:
            raise
        app.print_error(LocalError(f"cannot access {error.filename}: {error.strerror}.", field="file"))
        context.exit(EXIT_TROUBLE)

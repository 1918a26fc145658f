"""The exit codes of diff(1), for commands whose answer is yes or no."""

from holdfast.client.cli.groups import Command

EXIT_DIFFERENT = 1
EXIT_TROUBLE = 2


class ComparingCommand(Command):
    """Exits with 2 for a local error too, so that a script cannot take one for a difference."""

    local_exit_code = EXIT_TROUBLE

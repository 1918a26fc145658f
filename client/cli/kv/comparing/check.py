"""`holdfast kv check`: fails if an environment lacks a variable of `.env.example`."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.data_files.dotenv_parser import list_names
from holdfast.client.cli.groups import SETTINGS
from holdfast.client.cli.kv.comparing.exit_codes import EXIT_DIFFERENT, ComparingCommand
from holdfast.client.cli.kv.paths import locate, require_kv
from holdfast.client.cli.output.formats import plain
from holdfast.client.cli.project.file import load_project, read_text
from holdfast.client.cli.project.layers import naming_layer, read_secret
from holdfast.client.cli.project.variables import name_variable, to_variables
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_EXAMPLE_NAME = ".env.example"


@click.command(cls=ComparingCommand, context_settings=SETTINGS)
@click.argument("file", required=False, type=click.Path())
@click.option(
    "-e",
    "--environment",
    "environments",
    multiple=True,
    metavar="NAME",
    help="An environment to check. Can be repeated. The default is all.",
)
@pass_app
def check(app: App, file: str | None, environments: tuple[str, ...]) -> int:
    """Check that the environments of holdfast.toml have every variable of an example file.

    FILE is a dotenv file whose values are ignored, by default .env.example beside holdfast.toml. The token needs read
    on each layer's subkeys/ path, which shows no values, or else on its data/ path. The exit code is 0 if nothing is
    missing, 1 if a variable is, and 2 on an error.

    \b
    Examples:
      holdfast kv check
      holdfast kv check -e prod .env.example
    """
    project = load_project()
    example = Path(project.source).with_name(_EXAMPLE_NAME) if file is None else Path(file)
    required = list_names(read_text(example), str(example))
    layers = {name: project.layers_of(name) for name in environments or project.environments}
    missing: dict[str, list[str]] = {}
    with app.quiet_client() as client:
        keys = {path: _read_keys(app, client, path) for path in dict.fromkeys(sum(layers.values(), ()))}
    for name, paths in layers.items():
        present = dict.fromkeys(key for path in paths for key in keys[path])
        try:
            to_variables(present)
        except LocalError as problem:
            app.caution(plain(f"`holdfast run -e {name}` would fail: {problem.message}"))
        variables = set(map(name_variable, present))
        missing[name] = [variable for variable in required if name_variable(variable) not in variables]
    lines = [
        f"{name} lacks {', '.join(names)}." if names else f"{name} has every variable of {example.name}."
        for name, names in missing.items()
    ]
    app.show_data({"missing": missing}, lambda: "\n".join(map(plain, lines)))
    return EXIT_DIFFERENT if any(missing.values()) else 0


def _read_keys(app: App, client: Client, path: str) -> Sequence[str]:
    """Return a layer's keys. Its values are read only if the mount or the token allows nothing less."""
    location = locate(app, client, "", path)
    with naming_layer(location):
        require_kv(client, location)
        if location.versioned:
            with suppress(PermissionDenied):
                return list(read_secret(client, location, keys_only=True).data)
        return list(read_secret(client, location).data)

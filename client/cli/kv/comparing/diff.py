"""`holdfast kv diff`: compares two secrets, versions, folders or environments."""

from collections.abc import Mapping, Sequence
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.flags import mount_option
from holdfast.client.cli.groups import SETTINGS
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.cli.kv.commands import Versions
from holdfast.client.cli.kv.comparing.exit_codes import EXIT_DIFFERENT, ComparingCommand
from holdfast.client.cli.kv.comparing.folders import Comparison, compare_folders
from holdfast.client.cli.kv.comparing.keys import Mismatch, compare_keys
from holdfast.client.cli.kv.folders.folder import open_folder
from holdfast.client.cli.kv.paths import locate, require_kv, require_versioning
from holdfast.client.cli.output.formats import Format, plain
from holdfast.client.cli.project.file import load_project
from holdfast.client.cli.project.layers import merge, naming_layer, read_layers, read_secret
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec
from holdfast.common.kv_paths import is_missing_secret
from holdfast.proto.errors import FailedPrecondition, NotFound

type _Result = tuple[Sequence[str], Comparison]
"""The names of the two sides, and their comparison."""


@click.command(cls=ComparingCommand, context_settings=SETTINGS)
@click.argument("paths", nargs=-1, metavar="[PATH [PATH]]", shell_complete=completers.kv_paths)
@click.option(
    "-e", "--environment", "environments", multiple=True, metavar="NAME", help="An environment of holdfast.toml."
)
@click.option(
    "--versions", type=Versions(), metavar="N[,N]", help="The version of each side. The default is the current one."
)
@click.option("--recursive", is_flag=True, help="Compare every secret below two folders.")
@click.option("--keys-only", is_flag=True, help="Compare only the keys, which needs read on subkeys/ and not on data/.")
@click.option("--show-values", is_flag=True, help="Print the values that differ.")
@mount_option
@pass_app
def diff(
    app: App,
    paths: tuple[str, ...],
    environments: tuple[str, ...],
    versions: list[int] | None,
    mount: str,
    *,
    recursive: bool,
    keys_only: bool,
    show_values: bool,
) -> int:
    """Compare two secrets, versions, folders or environments.

    A key is marked + if only the second side has it, - if only the first has it, and ~ if its values differ. No value
    is printed without -show-values. The exit code is 0 if the sides are the same, 1 if they differ, and 2 on an error.

    \b
    Examples:
      holdfast kv diff -e staging -e prod
      holdfast kv diff secret/myapp/db secret/myapp/db-staging
      holdfast kv diff -versions=1,2 -show-values secret/myapp/db
      holdfast kv diff -recursive secret/myapp other/myapp
    """
    if keys_only and show_values:
        raise LocalError("-keys-only reads no value, so -show-values has none to show. Omit one.", field="keys_only")
    if len(environments) == 2 and not (paths or versions or mount or recursive):
        sides, comparison = _compare_environments(app, environments, keys_only=keys_only)
    elif recursive and len(paths) == 2 and not (environments or versions):
        sides, comparison = _compare_folders(app, mount, paths, keys_only=keys_only)
    elif len(paths) in ((1, 2) if versions else (2,)) and len(versions or ()) <= 2 and not (environments or recursive):
        sides, comparison = _compare_secrets(app, mount, paths, versions or [], keys_only=keys_only)
    else:
        raise LocalError(
            "name two sides: two paths, two folders with -recursive, one path with -versions, or -e twice.",
            field="path",
        )
    _print(app, sides, comparison, show_values=show_values)
    if comparison.failures:
        raise FailedPrecondition("the comparison is incomplete, because the paths above could not be read.")
    return EXIT_DIFFERENT if comparison.mismatches else 0


def _compare_environments(app: App, names: Sequence[str], *, keys_only: bool) -> _Result:
    project = load_project()
    first, second = map(project.layers_of, names)
    with app.quiet_client() as client:
        layers = read_layers(app, client, (*first, *second), keys_only=keys_only)
    return names, _compare_data(merge(layers[: len(first)]), merge(layers[len(first) :]))


def _compare_folders(app: App, mount: str, paths: Sequence[str], *, keys_only: bool) -> _Result:
    with (
        open_folder(app, mount, paths[0], PathUse.LIST) as first,
        open_folder(app, mount, paths[1], PathUse.LIST) as second,
    ):
        if keys_only:
            require_versioning(first.location)
            require_versioning(second.location)
        comparison = compare_folders((first, second), keys_only=keys_only)
    if comparison.is_filtered:
        app.caution("a list filter in the token's policies may hide secrets. Those hidden on both sides are left out.")
    return [f"{folder.location.path}/" for folder in (first, second)], comparison


def _compare_secrets(app: App, mount: str, paths: Sequence[str], versions: list[int], *, keys_only: bool) -> _Result:
    check_paths(app, PathUse.READ, *paths, mount=mount)
    sides = []
    with app.quiet_client() as client:
        for path, version in zip((paths[0], paths[-1]), [*versions, 0, 0], strict=False):
            location = locate(app, client, mount, path)
            require_kv(client, location)
            if version:
                require_versioning(location)
            with naming_layer(location):
                try:
                    sides.append(read_secret(client, location, version, keys_only=keys_only))
                except NotFound as missing:
                    if versions or not is_missing_secret(missing):
                        raise
                    raise NotFound(f"{missing.message}. To compare folders, add -recursive.") from None
    names = [side.location.path + (f" (version {side.version})" if side.version else "") for side in sides]
    return names, _compare_data(sides[0].data, sides[1].data)


def _compare_data(first: Mapping[str, Any], second: Mapping[str, Any]) -> Comparison:
    mismatches = list(compare_keys(first, second))
    return Comparison(mismatches, matching=int(not mismatches))


def _print(app: App, sides: Sequence[str], comparison: Comparison, *, show_values: bool) -> None:
    """Print the result. As in diff(1), the table of equal sides is empty."""
    differences = [
        {"kind": one.kind.value, "secret": one.secret, "keys": list(one.keys), "may_be_hidden": one.may_be_hidden}
        | (dict(one.values) if show_values else {})
        for one in comparison.mismatches
    ]
    data: dict[str, object] = {"first": sides[0], "second": sides[1], "differences": differences}
    data |= {"matching": comparison.matching, "failures": comparison.failures}
    lines = [f"--- {sides[0]}", f"+++ {sides[1]}"]
    lines += [_format_line(mismatch, show_values=show_values) for mismatch in comparison.mismatches]
    if comparison.mismatches or app.format is not Format.TABLE:
        app.show_data(data, lambda: "\n".join(map(plain, lines)))
    for path, reason in comparison.failures.items():
        app.caution(plain(f"{path} was not compared: {reason}"))


def _format_line(mismatch: Mismatch, *, show_values: bool) -> str:
    """Return a line such as `~ db#host`. Unusual keys and all values are quoted, so that each stays on its line."""
    keys = ".".join(key if key.isprintable() and key.strip() else json_codec.dumps(key) for key in mismatch.keys)
    line = f"{mismatch.kind.sign} {'#'.join(filter(None, (mismatch.secret, keys)))}"
    if mismatch.may_be_hidden:
        return f"{line} (missing or hidden)"
    if show_values and mismatch.values:
        return f"{line}: {' -> '.join(map(json_codec.dumps, mismatch.values.values()))}"
    return line

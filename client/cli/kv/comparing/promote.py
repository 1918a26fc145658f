"""`holdfast kv promote`: copies keys from one environment to another."""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.kv.comparing.keys import Kind, is_equal
from holdfast.client.cli.kv.pages import preview_option, print_line
from holdfast.client.cli.kv.paths import require_versioning
from holdfast.client.cli.output.formats import plain
from holdfast.client.cli.project.file import load_project
from holdfast.client.cli.project.layers import Layer, merge, read_layers
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import Conflict, NotFound


@dataclass(frozen=True)
class _Change:
    """A key that gets the source environment's value."""

    key: str
    kind: Kind
    source: Layer
    """The layer that has the value."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("keys", nargs=-1, required=True, metavar="KEY...")
@click.option("--from", "source", required=True, metavar="NAME", help="The environment that has the values.")
@click.option("--to", "target", required=True, metavar="NAME", help="The environment that gets them.")
@click.option(
    "--cas",
    metavar="CODE",
    help="Write only what the preview that printed this code showed, and only if its layers have not changed since.",
)
@click.option("--allow-shared", is_flag=True, help="Write even if another environment uses the layer too.")
@preview_option
@yes_option
@pass_app
def promote(
    app: App,
    keys: tuple[str, ...],
    source: str,
    target: str,
    cas: str | None,
    *,
    allow_shared: bool,
    preview: bool,
    yes: bool,
) -> None:
    """Copy keys from one environment of holdfast.toml to another.

    The keys are written to the last layer of the target, as one new version. The command first lists them, without
    their values, and asks on a terminal. It writes nothing if that layer has changed since.

    \b
    Examples:
      holdfast kv promote -from staging -to prod -preview FEATURE_X
      holdfast kv promote -from staging -to prod FEATURE_X API_URL
    """
    project = load_project()
    source_paths, target_paths = project.layers_of(source), project.layers_of(target)
    if source == target:
        raise LocalError(f"-from and -to are both {source}. Name two environments.", field="to")
    with app.quiet_client() as client:
        layers = read_layers(app, client, (*source_paths, *target_paths))
        layer = layers[-1]
        path = layer.location.path
        require_versioning(layer.location)
        changes = _plan(keys, source, layers[: len(source_paths)], layers[len(source_paths) :])
        code = _identify(layer, changes)
        if cas is not None:
            for change in changes:
                require_versioning(change.source.location)
            if cas != code:
                raise Conflict(
                    f"this is not the code of these changes: {path} or a source has changed since the preview, or it"
                    " had other arguments. Nothing was written. Preview it again.",
                    field="cas",
                )
        # The source is unaffected even if it shares the layer, which gets the values that the source already has.
        sharers = [name for name, paths in project.environments.items() if path in paths]
        sharers = [name for name in sharers if changes and name not in (source, target)]
        version = layer.version
        if changes:
            _print_plan(app, layer, changes, sharers)
            if sharers and not allow_shared:
                raise LocalError(
                    f"{path} is also a layer of {', '.join(sharers)}. Give {target} a last layer of its own, or add"
                    " -allow-shared. Nothing was changed.",
                    field="allow_shared",
                )
        if changes and not preview:
            app.confirm(f"Write {', '.join(plain(change.key) for change in changes)} to {path}?", yes=yes)
            data = {**layer.data, **{change.key: change.source.data[change.key] for change in changes}}
            try:
                body = {"data": data, "options": {"cas": layer.version}}
                version = (client.logical.write(layer.location.api_path("data"), body).data or {})["version"]
            except Conflict:
                raise Conflict(
                    f"{path} has changed since the preview, so nothing was written. Preview it again.", field="cas"
                ) from None
    if not changes:
        summary = f"{target} already has these values. Nothing was changed."
    elif preview and code is None:
        summary = "Nothing was changed. Without -preview, the values are read again: a source has no versions for -cas."
    elif preview:
        summary = f"Nothing was changed. To apply this, replace -preview with -cas={code}."
    else:
        summary = f"Wrote version {version} of {path}."
    listed = [{"key": one.key, "kind": one.kind.value, "source": one.source.location.path} for one in changes]
    result = {"preview": preview, "path": path, "version": version, "changes": listed, "shared_with": sharers}
    app.show_data(result | ({"cas": code} if preview else {}), lambda: summary)


def _plan(keys: Sequence[str], source: str, sources: Sequence[Layer], targets: Sequence[Layer]) -> list[_Change]:
    """Return the keys whose value in the target differs. Raises NotFound if the source lacks any."""
    origins = {key: layer for layer in sources for key in layer.data}
    if missing := [key for key in keys if key not in origins]:
        # A mistaken KEY=VALUE must not put its value in the message.
        names = ", ".join(key.partition("=")[0] + ("=…" if "=" in key else "") for key in missing)
        raise NotFound(f"{source} has no key {names}. Letter case counts. Nothing was changed.")
    current = merge(targets)
    return [
        _Change(key, Kind.CHANGED if key in current else Kind.ADDED, origins[key])
        for key in dict.fromkeys(keys)
        if key not in current or not is_equal(current[key], origins[key].data[key])
    ]


def _print_plan(app: App, layer: Layer, changes: Sequence[_Change], sharers: Sequence[str]) -> None:
    print_line(app, f"Changes to {layer.location.path}, which is at version {layer.version}:")
    for change in changes:
        print_line(app, f"{change.kind.sign} {change.key} (from {change.source.location.path})")
    if sharers:
        print_line(app, f"This layer is shared with {', '.join(sharers)}.")


def _identify(target: Layer, changes: Sequence[_Change]) -> str | None:
    """Return the code for -cas, or None if a source has no versions.

    It covers the keys and the versions, but no value: a digest in a build's log would let its readers guess one.
    """
    if not all(change.source.location.versioned for change in changes):
        return None
    layers = [("", target), *sorted((change.key, change.source) for change in changes)]
    facts = [(key, layer.location.path, layer.version, str(layer.created)) for key, layer in layers]
    return hashlib.sha256(ascii(facts).encode()).hexdigest()[:12]

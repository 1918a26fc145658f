"""Builds the connection of a binary plugin from a request."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from holdfast.common.database_drivers import DRIVERS
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin_host.catalog import canonical_version
from holdfast.engines.database.binary import details
from holdfast.engines.database.binary.driver import PluginUsers
from holdfast.engines.database.records import Binary, Config
from holdfast.proto.errors import InvalidArgument

_ENGINE_PARAMETERS = """
    plugin_name allowed_roles verify_connection root_rotation_statements password_policy password next_password
    skip_static_role_import_rotation disable_automated_rotation
""".split()  # noqa: SIM905
"""The parameters that are not stored as details. The password is added to the details when a process starts."""

_SHARED_PARAMETERS = ("connection_url", "username", "max_open_connections")
"""The details that the engine uses too."""


def select_plugin(plugins: PluginUsers, ctx: HandlerContext, name: str, before: Config | None) -> Binary | None:
    """Return the catalog's plugin for a connection, or None. A built-in driver has priority without a version."""
    requested = ctx.data["plugin_version"]
    stored = before.binary if before is not None and before.plugin_name == name else None
    version = stored.version if requested is None and stored else requested or ""
    is_built_in = name in DRIVERS
    if (is_built_in and not version) or plugins.find(name, "") is None:
        return None
    if (entry := plugins.find(name, version)) is None:
        if is_built_in and "+builtin" in version:
            return None
        raise InvalidArgument("plugin not found in the catalog: register this version first", field="plugin_version")
    is_import = "details" in ctx.data
    if requested and not is_import and entry.version != canonical_version(requested):
        raise InvalidArgument(
            f"cannot specify plugin_version, because the plug-in is pinned to {entry.version}", field="plugin_version"
        )
    return Binary(ctx.mount_uuid, ctx.fields["name"], canonical_version(version) or entry.version)


def build(binary: Binary, sent: Mapping[str, Any], other: Mapping[str, Any], before: Config | None) -> Config:
    """Apply a request's declared and other parameters to a stored connection. Null removes a detail."""
    if before is not None and before.binary is None:
        raise InvalidArgument(
            "the connection uses a built-in driver: delete it, and write all of its details again", field="plugin_name"
        )
    before = before or Config(plugin_name=sent["plugin_name"])
    declared = {name: value for name, value in sent.items() if name not in (*_ENGINE_PARAMETERS, "details")}
    merged = {**before.settings, **declared, **sent.get("details", {}), **other, "name": None}
    settings = details.to_struct({name: value for name, value in merged.items() if value is not None})
    own = {name: sent[name] for name in (*_ENGINE_PARAMETERS, *_SHARED_PARAMETERS) if name in sent}
    after = with_details(replace(before, binary=binary, **own), details.from_struct(settings))
    is_same_login = (before.address, before.username) == (after.address, after.username)
    return replace(after, next_password="") if before.next_password and not is_same_login else after


def with_details(config: Config, settings: Mapping[str, Any]) -> Config:
    """Return a connection with these details, such as those that its plugin returned."""
    return replace(config, settings={name: settings[name] for name in sorted(settings) if name != "password"})

"""Creates the source's secrets engines and auth methods, with their UUIDs, accessors and tuning."""

from collections.abc import Callable, Iterator
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.layout import Mount
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import catalog

_TOKEN_TYPES = ("", "service", "batch", "default-service", "default-batch")
"""The token types, by the number that Vault stores."""

_ENTRY_IRRELEVANT = (
    "table",
    "path",
    "backend_aware_uuid",
    "namespace_id",
    "mount_state",
    "plugin_version",
    "running_plugin_version",
    "running_sha256",
)


def translate(scope: Scope, is_supported: Callable[[Mount], bool]) -> Iterator[Step]:
    """Yield a step for each mount of a namespace."""
    for mount in scope.namespace.mounts:
        name = mount.api_path
        if mount.table == "audit" or scope.has_failed("mount", name):
            continue
        if mount.type in rules.UNTUNABLE:
            _to_tuning(scope, mount)  # only for its findings
        elif mount.type == "token":
            yield _translate_token_method(scope, mount)
        elif mount.entry.get("tainted"):
            scope.leave_out("mount", name, "it was being disabled or moved when the snapshot was taken")
        elif mount.type == "agent_registry" and next(mount.records.names(), None) is None:
            continue  # every Vault since 2.0 has this mount, and it is unused
        elif not (is_supported(mount) or catalog.is_plugin_mount(scope, mount)):
            scope.leave_out("mount", name, rules.describe_missing_plugin(*catalog.plugin_of(mount)))
        else:
            with scope.translating("mount", name):
                yield scope.step("mount", name, _import_path(mount), _to_parameters(scope, mount))


def _import_path(mount: Mount) -> str:
    return f"sys/import/mount/{mount.table}/{mount.path.removesuffix('/')}"


def _translate_token_method(scope: Scope, mount: Mount) -> Step:
    """Return the step that tunes `auth/token/`. That method cannot be disabled, so a rejection stops the import."""
    data = Fields(mount.entry).copy("uuid", "accessor", "description").parameters | _to_tuning(scope, mount)
    return scope.step("mount", mount.api_path, _import_path(mount), data, required=True, counted=False)


def _to_parameters(scope: Scope, mount: Mount) -> dict[str, Any]:
    is_plugin = catalog.is_plugin_mount(scope, mount)
    stored = {**mount.entry, "options": {}} if is_plugin else mount.entry  # only a plug-in knows its options
    data = rules.mount_parameters(scope.path + mount.api_path, stored, scope.report.add)
    if is_plugin:
        version, uuid = catalog.plugin_of(mount).version, mount.entry.get("backend_aware_uuid", "")
        data |= {"options": dict(mount.options), "plugin_version": version, "backend_uuid": uuid}
    if mount.table == "auth" and data.get("local"):
        data["local_aliases"] = True
    entry = Fields(mount.entry).copy("uuid", "accessor").ignore("config", *data, *_ENTRY_IRRELEVANT)
    return {**entry.finish(), **data, "config": _to_tuning(scope, mount)}


def _to_tuning(scope: Scope, mount: Mount) -> dict[str, Any]:
    stored = mount.entry.get("config") or {}
    lockout = Fields(stored.get("user_lockout_config") or {}).seconds("lockout_duration", "lockout_counter_reset")
    decoded = {
        **Fields(stored).seconds(*rules.TTLS).parameters,
        "token_type": _parse_token_type(stored.get("token_type") or 0) if mount.table == "auth" else "",
        "user_lockout_config": lockout.copy("lockout_threshold", lockout_disable="disable_lockout").finish(),
    }
    return rules.mount_tuning(scope.path + mount.api_path, mount.type, stored | decoded, scope.report.add)


def _parse_token_type(stored: int | str) -> str:
    if isinstance(stored, str):
        return "" if stored == "default" else stored
    if not 0 <= stored < len(_TOKEN_TYPES):
        raise Unsupported("its token_type is unknown")
    return _TOKEN_TYPES[stored]

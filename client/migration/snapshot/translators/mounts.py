"""Creates the source's secrets engines and auth methods, with their UUIDs, accessors and tuning."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields, is_set, to_seconds
from holdfast.client.migration.snapshot.layout import Mount
from holdfast.client.migration.snapshot.scope import Scope, Step

_UNTUNABLE = ("system", "identity", "cubbyhole")
_TOKEN_TYPES = ("", "service", "batch", "default-service", "default-batch")
"""The token types, by the number that Vault stores."""

_WITH_LOCKOUT = ("userpass", "ldap", "approle")
_DEFAULT_LOCKOUT_THRESHOLD = 5
_AUDIT_KEYS = ("audit_non_hmac_request_keys", "audit_non_hmac_response_keys")

_ENTRY_IRRELEVANT = (
    "table",
    "path",
    "type",
    "options",
    "backend_aware_uuid",
    "namespace_id",
    "mount_state",
    "plugin_version",
    "running_plugin_version",
    "running_sha256",
)
_WITHOUT_EFFECT = (
    "force_no_cache",
    "allowed_managed_keys",
    "delegated_auth_accessors",
    "identity_token_key",
    "trim_request_trailing_slashes",
)
"""Settings that Holdfast stores and returns, although it lacks their features. None of them restricts access."""


def translate(scope: Scope, is_supported: Callable[[Mount], bool]) -> Iterator[Step]:
    """Yield a step for each mount of a namespace."""
    for mount in scope.namespace.mounts:
        name = mount.api_path
        if mount.table == "audit" or scope.has_failed("mount", name):
            continue
        if mount.type in _UNTUNABLE:
            _note_audit_keys(scope, mount)
        elif mount.type == "token":
            yield _translate_token_method(scope, mount)
        elif mount.entry.get("tainted"):
            scope.leave_out("mount", name, "it was being disabled or moved when the snapshot was taken")
        elif mount.type == "agent_registry" and next(mount.records.names(), None) is None:
            continue  # every Vault since 2.0 has this mount, and it is unused
        elif not is_supported(mount):
            scope.leave_out("mount", name, f"Holdfast cannot import the type {mount.type}")
        else:
            with scope.translating("mount", name):
                yield scope.step("mount", name, _import_path(mount), _to_parameters(scope, mount))


def _import_path(mount: Mount) -> str:
    return f"sys/import/mount/{mount.table}/{mount.path.removesuffix('/')}"


def _translate_token_method(scope: Scope, mount: Mount) -> Step:
    """Return the step that tunes `auth/token/`. That method cannot be disabled, so a rejection stops the import."""
    _note_audit_keys(scope, mount)
    config = Fields(mount.entry.get("config") or {}).seconds("default_lease_ttl", "max_lease_ttl")
    data = Fields(mount.entry).copy("uuid", "accessor", "description").parameters | config.parameters
    return scope.step("mount", mount.api_path, _import_path(mount), data, required=True, counted=False)


def _note_audit_keys(scope: Scope, mount: Mount) -> None:
    if any((mount.entry.get("config") or {}).get(name) for name in _AUDIT_KEYS):
        scope.note(
            "mount", mount.api_path, "audit_non_hmac keys do not apply to built-in mounts: all values are hashed"
        )


def _to_parameters(scope: Scope, mount: Mount) -> dict[str, Any]:
    entry = Fields(mount.entry).copy("uuid", "accessor", "description", "local").ignore(*_ENTRY_IRRELEVANT)
    entry.copy_if_set("seal_wrap", "external_entropy_access")
    config = _to_tuning(scope, mount, entry.take("config", {}))
    options = dict(mount.options)
    if mount.type != "kv" and options.pop("version", "") != "":  # Vault lets `tune` store it for every type
        scope.note("mount", mount.api_path, "the option version is not imported, because only kv has versions")
    return {**entry.finish(), "type": mount.written_type, "options": options, "config": config}


def _to_tuning(scope: Scope, mount: Mount, stored: Mapping[str, Any]) -> dict[str, Any]:
    config = Fields(stored).seconds("default_lease_ttl", "max_lease_ttl").ignore("plugin_name")
    config.copy_if_set(*_WITHOUT_EFFECT)
    config.copy_if_set("listing_visibility", "passthrough_request_headers", "allowed_response_headers", *_AUDIT_KEYS)
    token_type, lockout = _parse_token_type(config.take("token_type", 0)), config.take("user_lockout_config", {})
    tuning = config.finish()
    if token_type and mount.table == "auth":
        tuning["token_type"] = token_type
    if mount.type == "approle":  # Vault locks roles by default, and Holdfast only if the mount has a setting
        lockout = {**lockout, "lockout_threshold": lockout.get("lockout_threshold") or _DEFAULT_LOCKOUT_THRESHOLD}
    if is_set(lockout) and mount.type in _WITH_LOCKOUT:
        fields = Fields(lockout).copy("lockout_threshold", lockout_disable="disable_lockout")
        tuning["user_lockout_config"] = fields.convert(to_seconds, "lockout_duration", "lockout_counter_reset").finish()
    elif is_set(lockout) and not lockout.get("disable_lockout"):
        advice = "user lockout is not imported, because this method has no guessable passwords: use a rate limit quota"
        scope.note("auth setting", mount.api_path, advice)
    return tuning


def _parse_token_type(stored: int | str) -> str:
    if isinstance(stored, str):
        return "" if stored == "default" else stored
    if not 0 <= stored < len(_TOKEN_TYPES):
        raise Unsupported("its token_type is unknown")
    return _TOKEN_TYPES[stored]

"""Imports the settings of the whole cluster: autopilot, UI headers, activation flags and client counting."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step

_AUTOPILOT_DURATIONS = "last_contact_threshold", "dead_server_last_contact_threshold", "server_stabilization_time"
_DEFAULT_MAX_OPERATIONS = 3_865_470_566


def translate(scope: Scope) -> Iterator[Step]:
    """Yield a step for each setting that the source has stored."""
    yield from _translate_autopilot(scope)
    if not scope.namespace.path:
        yield from _translate_key_rotation(scope)
    with scope.translating("UI header", ""):
        for name, values in ((scope.records.optional_json("sys/uiconfig") or {}).get("headers") or {}).items():
            yield scope.step("UI header", name, f"sys/config/ui/headers/{name}", {"values": values})
    with scope.translating("activation flag", ""):
        for name, is_active in (scope.records.optional_json("sys/activation-flags") or {}).items():
            if is_active:
                yield scope.step("activation flag", name, f"sys/activation-flags/{name}/activate", {})
    with scope.translating("client count configuration", ""):
        if stored := scope.records.optional_json("sys/counters/activity/config"):
            data = Fields(stored).copy("enabled", "retention_months").parameters
            yield scope.step("client count configuration", "", "sys/internal/counters/config", data)


def _translate_autopilot(scope: Scope) -> Iterator[Step]:
    """Vault stores only what was written; zero means the default, which is Holdfast's too."""
    kind = "autopilot configuration"
    with scope.translating(kind, ""):
        stored = Fields(scope.records.optional_json("core/raft/autopilot/configuration") or {})
        data = stored.copy_if_set("cleanup_dead_servers", "min_quorum", "max_trailing_logs").parameters
        if stored.take("cleanup_dead_servers_value") == 1:  # 0 is unset, and 2 is false
            data["cleanup_dead_servers"] = True
        data |= {
            name: _to_duration(value) for name in _AUTOPILOT_DURATIONS if (value := stored.take(name)) and value != "0s"
        }
        if data:
            yield scope.step(kind, "", "sys/storage/raft/autopilot/configuration", data)


def _translate_key_rotation(scope: Scope) -> Iterator[Step]:
    kind = "key rotation configuration"
    with scope.translating(kind, ""):
        stored = Fields(scope.records.rotation_config).copy_if_set(max_operations="MaxOperations")
        is_disabled = stored.take("Disabled")
        data = {name: value for name, value in stored.seconds(interval="Interval").finish().items() if value}
        if is_disabled:
            data["enabled"] = False
        if data not in ({}, {"max_operations": _DEFAULT_MAX_OPERATIONS}):
            yield scope.step(kind, "", "sys/rotate/config", data)


def _to_duration(stored: int | str) -> str:
    return stored if isinstance(stored, str) else f"{stored}ns"

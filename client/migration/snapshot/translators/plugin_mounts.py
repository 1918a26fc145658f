"""Carries the mounts of binary plug-ins. Their storage, and their data in leases and tokens, are copied unchanged."""

import base64
from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration.snapshot.fields import to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import identity, lockouts
from holdfast.common import json_codec

KIND = "plug-in record"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a mount's storage. Any record may be a restriction, so an incomplete mount is disabled."""
    mount, namespace = scope.mount, scope.for_mount(None)
    if mount.table == "auth" and (identity.is_incomplete(scope) or lockouts.is_incomplete(scope)):
        missing = "the identity store or the list of locked users"
    else:
        path = f"sys/import/plugin-storage/{mount.api_path.removesuffix('/')}"
        yield from namespace.batches(KIND, path, "records", _read_records(scope), concurrent=False)
        if not any(scope.has_failed(KIND, key) for key in scope.records.names()):
            return
        missing = "its storage"
    scope.records.claim_all()
    path = f"sys/{mount.table}/{mount.path.removesuffix('/')}"
    yield namespace.step("mount", mount.api_path, path, operation="delete", required=True, counted=False)
    namespace.withhold("mount", mount.api_path, f"{missing} was not fully imported")


def _read_records(scope: Scope) -> Iterator[tuple[str, dict[str, str]]]:
    for key in scope.records.names():
        with scope.translating(KIND, key):
            yield scope.mount.api_path + key, {"key": key, "value": base64.b64encode(scope.records.read(key)).decode()}


def convert_lease(lease: Mapping[str, Any]) -> dict[str, str]:
    """Return what a plug-in receives when a lease is renewed or revoked."""
    internal, data = lease["secret"]["internal_data"], lease.get("data")
    return {"internal_json": json_codec.dumps(internal), "data_json": json_codec.dumps(data)}


def renewal_facts(auth: Mapping[str, Any]) -> dict[str, str]:
    """Return what a plug-in receives when a token is renewed, as `core/binary/translation.py` reads it."""
    alias = auth.get("alias") or {}
    renewal = {
        "internal_data": auth.get("internal_data"),
        "alias": alias.get("name", ""),
        "alias_metadata": alias.get("metadata") or {},
        "groups": [group.get("name", "") for group in auth.get("group_aliases") or ()],
        "ttl": to_seconds(auth.get("lease", 0)),
        "max_ttl": to_seconds(auth.get("max_ttl", 0)),
    }
    return {"plugin_auth": json_codec.dumps(renewal)}

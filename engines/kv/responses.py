"""KV responses in the format of Vault's API."""

from typing import Any

from holdfast.core.plugin.helpers.times import go_duration, rfc3339
from holdfast.engines.kv.secret import MountSettings, Secret
from holdfast.engines.kv.versions import Version


def version_metadata(secret: Secret, number: int) -> dict[str, Any]:
    """Return the response to a write, which is also the "metadata" of a read."""
    return {
        "version": number,
        **_version(secret, secret.versions[number]),
        "custom_metadata": secret.custom_metadata or None,
    }


def secret_metadata(secret: Secret) -> dict[str, Any]:
    """Return the response to a metadata read."""
    return {
        "cas_required": secret.cas_required,
        "created_time": rfc3339(secret.created),
        "current_version": secret.current,
        "custom_metadata": secret.custom_metadata or None,
        "delete_version_after": go_duration(secret.delete_version_after_s),
        "max_versions": secret.max_versions,
        "oldest_version": secret.oldest,
        "updated_time": rfc3339(secret.updated),
        "versions": {str(number): _version(secret, version) for number, version in sorted(secret.versions.items())},
    }


def mount_settings(settings: MountSettings) -> dict[str, Any]:
    """Return the response to a config read: Vault's fields, plus the recovery settings if a window is set."""
    response: dict[str, Any] = {
        "cas_required": settings.cas_required,
        "delete_version_after": go_duration(settings.delete_version_after_s),
        "max_versions": settings.max_versions,
    }
    if settings.recovery_window_s:
        response["recovery_window"] = go_duration(settings.recovery_window_s)
        response["purge_protection"] = settings.purge_protection
    if settings.azure_vault:
        response["azure_vault"] = True
    return response


def _version(secret: Secret, version: Version) -> dict[str, Any]:
    deleted = secret.deleted or version.deletion
    return {
        "created_time": rfc3339(version.created),
        "deletion_time": "" if deleted is None else rfc3339(deleted),
        "destroyed": version.destroyed,
    }

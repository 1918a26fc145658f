"""How close a secret is to the limits at which an Azure vault, which drops no version, rejects a write."""

from holdfast.engines.kv.secret import MAX_VERSIONS_DEFAULT, MAX_VERSIONS_LIMIT, Secret

VERSIONS_WARNING = MAX_VERSIONS_LIMIT * 4 // 5

METADATA_BYTES_MAX = 1536 * 1024
"""Tags can fill the metadata record before the version limit. The rest of a batch is left for deleting the secret."""


def is_near_limit(secret: Secret) -> bool:
    """Return whether a secret has most of the possible versions, or half of the possible metadata."""
    if len(secret.versions) <= MAX_VERSIONS_DEFAULT:
        return False
    return len(secret.stored_versions()) >= VERSIONS_WARNING or len(secret.encode()) >= METADATA_BYTES_MAX // 2

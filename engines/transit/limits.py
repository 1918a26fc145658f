"""Size limits, chosen so that every output fits into the request that reverses it."""

from holdfast.proto.errors import InvalidArgument

DATA_BYTES_MAX = 768 * 1024
"""The maximum size of a plaintext or input: 1 MiB in base64."""

_OVERHEAD_BYTES = 16 * 1024
"""More than any key type adds to a request: a prefix with a nonce and a tag, an encapsulated key, or a signature."""

CIPHERTEXT_BYTES_MAX = DATA_BYTES_MAX // 3 * 4 + _OVERHEAD_BYTES

_ITEM_BYTES_MAX = 2 * DATA_BYTES_MAX - _OVERHEAD_BYTES
"""The maximum size of an input with its context and associated data. Only an item of a batch can be as large."""

BACKUP_BYTES_MAX = 2_000_000
"""The largest backup that `restore` accepts. A request can have 2 MiB."""

RESTORED_VERSIONS_MAX = 3000
"""How many versions always fit into one write, even if they replace as many."""


def check_item_size(*parts: bytes) -> None:
    """Raise InvalidArgument if these parameters would not fit into a request to decrypt or verify."""
    if sum(map(len, parts)) > _ITEM_BYTES_MAX:
        raise InvalidArgument(
            f"the data, context and associated_data exceed {_ITEM_BYTES_MAX:,} bytes together, so the result could not"
            " be decrypted or verified: shorten them",
            field="context",
        )


def warn_of_backup_size(backup: str, versions: int) -> tuple[str, ...]:
    """Return a warning if a backup exceeds what a restore is sure to accept."""
    if len(backup) <= BACKUP_BYTES_MAX and versions <= RESTORED_VERSIONS_MAX:
        return ()
    warning = (
        f"this backup may be too large to restore: it has {len(backup):,} bytes and {versions:,} versions, and a"
        f" restore supports {BACKUP_BYTES_MAX:,} bytes and {RESTORED_VERSIONS_MAX:,} versions. Trim the oldest"
        " versions and repeat the backup, or use a snapshot of the cluster"
    )
    return (warning,)

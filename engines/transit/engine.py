"""The transit engine's routes and periodic work."""

from collections.abc import Mapping, Sequence
from functools import partial

from holdfast.core.plugin import Field, Operation, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.effects import with_effects
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, NoHsm
from holdfast.core.plugin.helpers.crypto.jose import USE
from holdfast.core.plugin.helpers.crypto.key_attributes import OPERATIONS
from holdfast.core.plugin.helpers.soft_delete import RULES_PATH
from holdfast.core.plugin.helpers.tool_paths import tool_paths
from holdfast.core.plugin.internal.contract import Handler
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.names import PAGING
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import CREATES_ONLY, UNCONFIRMED, Capture, Reference
from holdfast.engines.transit import (
    certificates,
    effects,
    encryption,
    jose,
    keys,
    signing,
    snapshot_import,
    version_handlers,
)
from holdfast.engines.transit import encrypted_backup as sealed
from holdfast.engines.transit import import_restore as transfer
from holdfast.engines.transit import key_export as exporting
from holdfast.engines.transit import soft_delete as recovery
from holdfast.engines.transit.attention import CHECKS
from holdfast.engines.transit.key_rotation import rotate_due
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.merging import create_merge_rules
from holdfast.engines.transit.name_conflicts import RENAME
from holdfast.engines.transit.presentation import PRESENTATION
from holdfast.engines.transit.store import DELETED, KEYS, hsm_keys


class TransitEngine:
    """The transit secrets engine. Keys are stored in the mount's storage view or in the HSM."""

    type = "transit"
    help = "Encryption as a service: encryption, signatures and HMACs, compatible with Vault's transit engine."
    presentation = PRESENTATION
    period_s = 60.0
    work_folders = ("",)
    inventory = Inventory(
        StoredObjects(f"{KEYS}/", Key, needs=hsm_keys, rebuild=None),
        deleted=[StoredObjects(f"{DELETED}/", recovery.DeletedKey, needs=lambda deleted: hsm_keys(deleted.key))],
    )
    attention = CHECKS

    def __init__(self, hsm: Hsm | None = None) -> None:
        self._hsm = hsm or NoHsm()
        self.merge_rules = create_merge_rules(self._hsm)
        self._planned: dict[str, bytes] = {}
        """The HSM object ids reserved for pending rotations, by label (see `hsm.rotate`)."""
        self._paths = with_effects((*_PATHS, *_hsm_capable_paths(self._hsm)), effects.EFFECTS)

    def paths(self) -> Sequence[PathSpec]:
        return self._paths

    def name_folders(self, pattern: str) -> Sequence[str]:  # noqa: ARG002
        """Return the storage folders of the keys, for case-insensitive lookups."""
        return KEYS, DELETED

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Purge deleted keys whose recovery window has passed, and rotate keys that are due."""
        if await recovery.purge_overdue(context, view):
            return True
        return await rotate_due(self._hsm, self._planned, context, view)


_NAME = {"name": "The name of the key."}
_EXISTING = {"name": Capture(_NAME["name"], Reference("key", "keys"))}
_ALGORITHM = {**_NAME, "algorithm": "The hash function."}


def _write_operation(
    handler: Handler, text: str, fields: Mapping[str, Field], vault_fields: Mapping[str, Field] | None = None
) -> Mapping[Operation, OperationSpec]:
    return {Operation.UPDATE: OperationSpec(handler, text, fields, vault_fields=vault_fields)}


def _read_only_operation(
    handler: Handler, text: str, fields: Mapping[str, Field], vault_fields: Mapping[str, Field] | None = None
) -> Mapping[Operation, OperationSpec]:
    """Define an operation that does not modify an existing key."""
    return {
        Operation.UPDATE: OperationSpec(handler, text, fields, serialize=False, reads=True, vault_fields=vault_fields)
    }


_EXPORT = {Operation.READ: OperationSpec(exporting.export, "Export the key material.")}
_BYOK = {
    Operation.READ: OperationSpec(
        exporting.export_wrapped, "Export the key material, wrapped with the destination key."
    )
}
_WRAPPED = {**_NAME, "destination": "The name of an RSA key that holds the destination's wrapping key."}
_EXPORTED = {
    **_NAME,
    "what": Capture(
        f"The kind of key material to export: {', '.join(exporting.EXPORT_TYPES)}.",
        choices=tuple(exporting.EXPORT_TYPES),
        label="Key material",
    ),
}
_RESTORE = _write_operation(transfer.restore, "Restore a key from a backup.", transfer.RESTORE)

_PATHS: tuple[PathSpec, ...] = (
    PathSpec(
        "keys",
        {Operation.LIST: OperationSpec(keys.list_keys, "List the names of the encryption and signing keys.", PAGING)},
        "The named encryption and signing keys.",
    ),
    PathSpec(
        "keys/{name}",
        {
            Operation.READ: OperationSpec(
                keys.read, "Read the key's configuration and versions, without secret key material.", keys.READ
            ),
            Operation.UPDATE: OperationSpec(keys.create, "Create a key.", keys.CREATE, presentation=CREATES_ONLY),
            Operation.DELETE: OperationSpec(
                keys.delete, "Delete the key. Requires deletion_allowed in its configuration."
            ),
        },
        "A named encryption or signing key.",
        captures=_NAME,
        null_clears=True,
    ),
    PathSpec(
        "keys/{name}/config",
        {
            Operation.UPDATE: OperationSpec(
                keys.configure, "Update the key's configuration.", keys.CONFIG, stored=keys.read_configuration
            )
        },
        "A key's configuration.",
        captures=_NAME,
        null_clears=True,
    ),
    PathSpec(
        "keys/{name}/trim",
        _write_operation(keys.trim, "Permanently remove the oldest versions of the key.", keys.TRIM),
        "Permanently deletes old versions of a key.",
        captures=_NAME,
    ),
    PathSpec(
        "keys/{name}/set-certificate",
        _write_operation(certificates.set_certificate, "Store the key's certificate chain.", certificates.CHAIN),
        "The certificate chain of a key.",
        captures=_NAME,
    ),
    PathSpec(
        "byok-export/{destination}/{name}",
        _BYOK,
        "Exports a key, wrapped for import elsewhere (BYOK).",
        captures=_WRAPPED,
    ),
    PathSpec(
        "byok-export/{destination}/{name}/{version}",
        _BYOK,
        "Exports a key version, wrapped for import elsewhere (BYOK).",
        captures={**_WRAPPED, "version": 'A version number, or "latest".'},
    ),
    PathSpec(
        "wrapping_key",
        {
            Operation.READ: OperationSpec(
                transfer.wrapping_key,
                "Read the public RSA key with which imported keys must be wrapped.",
                writes=True,
                presentation=UNCONFIRMED,
            )
        },
        "The public key with which keys are wrapped for import.",
    ),
    PathSpec("export/{what}/{name}", _EXPORT, "Exports a key.", captures=_EXPORTED),
    PathSpec(
        "export/{what}/{name}/{version}",
        _EXPORT,
        "Exports a key version.",
        captures={**_EXPORTED, "version": 'A version number, or "latest".'},
    ),
    PathSpec(
        "backup/{name}",
        {Operation.READ: OperationSpec(transfer.back_up, "Create a plaintext backup of the key.", writes=True)},
        "Backs up a key in plaintext.",
        captures=_NAME,
    ),
    PathSpec("restore", _RESTORE, "Restores a key from a backup."),
    PathSpec("restore/{name}", _RESTORE, "Restores a key under another name.", captures=_NAME),
    PathSpec(
        "versions",
        {
            Operation.LIST: OperationSpec(
                version_handlers.list_keys, "List the keys, each with its latest version.", version_handlers.LIST_KEYS
            )
        },
        "The keys, each with the attributes of its latest version, such as its allowed operations.",
    ),
    PathSpec(
        "versions/{name}/{version}",
        {
            Operation.READ: OperationSpec(
                version_handlers.read, "Read the key version's attributes and public key, without secret key material."
            ),
            **_write_operation(
                version_handlers.update,
                "Update the version's attributes, such as its allowed operations.",
                version_handlers.UPDATE,
            ),
        },
        "A key version with its attributes.",
        captures={**_NAME, "version": 'The version\'s id or number, or "latest".'},
    ),
    PathSpec(
        "deleted",
        {Operation.LIST: OperationSpec(recovery.list_deleted, "List the deleted keys.", version_handlers.LIST_KEYS)},
        "The deleted keys that can be recovered.",
    ),
    PathSpec(
        "deleted/{name}",
        {
            Operation.READ: OperationSpec(
                recovery.read, "Read the deleted key's attributes and public key, without secret key material."
            ),
            Operation.DELETE: OperationSpec(recovery.purge, "Permanently remove the deleted key."),
        },
        "A deleted key.",
        captures=_NAME,
    ),
    PathSpec(
        "recover/{name}",
        _write_operation(recovery.recover, "Recover the deleted key.", {}),
        "Recovers a deleted key.",
        captures=_NAME,
    ),
    PathSpec(
        "recover-both/{name}",
        _write_operation(recovery.recover_both, "Recover the deleted key, and rename it or the live key.", RENAME),
        "Keeps both a live and a deleted key that have one name.",
        captures=_NAME,
        sudo=True,
    ),
    RULES_PATH,
    PathSpec(
        "sealed-backup/{name}",
        {
            Operation.READ: OperationSpec(
                sealed.back_up, "Create a backup of the key that only this mount can decrypt.", writes=True
            )
        },
        "Backs up a key in encrypted form.",
        captures=_NAME,
    ),
    PathSpec(
        "sealed-restore",
        _write_operation(sealed.restore, "Restore a key from an encrypted backup.", sealed.RESTORE),
        "Restores a key from the output of sealed-backup.",
    ),
    PathSpec(
        "config/keys",
        {
            Operation.READ: OperationSpec(keys.read_config, "Read the configuration that applies to all keys."),
            **_write_operation(keys.write_config, "Update the configuration that applies to all keys.", keys.UPSERT),
        },
        "The configuration that applies to all keys of the mount.",
        null_clears=True,
    ),
    PathSpec(
        "cache-config",
        {
            Operation.READ: OperationSpec(keys.read_cache_config, "Read the stored cache size."),
            **_write_operation(keys.write_cache_config, "Store a cache size, which has no effect.", keys.CACHE),
        },
        "For compatibility with Vault: the size of the key cache.",
        null_clears=True,
    ),
    *tool_paths(requires_input=True),
    *snapshot_import.PATHS,
)


def _hsm_capable_paths(hsm: Hsm) -> Sequence[PathSpec]:
    """Return the paths whose handlers may use the HSM."""
    sign = _read_only_operation(
        partial(signing.sign_input, hsm), "Sign data.", signing.SIGN_REQUEST, signing.VAULT_SIGN_REQUEST
    )
    verify = _read_only_operation(
        partial(signing.verify, hsm),
        "Verify signatures or HMACs.",
        signing.VERIFY_REQUEST,
        signing.VAULT_VERIFY_REQUEST,
    )
    hmac = _read_only_operation(partial(signing.hmac, hsm), "Compute HMACs.", signing.HMAC_REQUEST)
    return (
        PathSpec("sign/{name}", sign, "Signs data with a key.", captures=_EXISTING),
        PathSpec(
            "sign/{name}/{algorithm}",
            sign,
            "Signs data with a key, using the hash algorithm in the path.",
            captures=_ALGORITHM,
        ),
        PathSpec("verify/{name}", verify, "Verifies signatures and HMACs.", captures=_EXISTING),
        PathSpec(
            "verify/{name}/{algorithm}",
            verify,
            "Verifies signatures and HMACs, using the hash algorithm in the path.",
            captures=_ALGORITHM,
        ),
        PathSpec("hmac/{name}", hmac, "Computes HMACs.", captures=_EXISTING),
        PathSpec(
            "hmac/{name}/{algorithm}",
            hmac,
            "Computes HMACs, using the hash algorithm in the path.",
            captures=_ALGORITHM,
        ),
        PathSpec(
            "versions/{name}",
            {
                Operation.LIST: OperationSpec(
                    version_handlers.versions, "List the key's versions.", version_handlers.LIST_VERSIONS
                ),
                **_write_operation(
                    partial(version_handlers.create, hsm),
                    "Create or import a version. Creates the key if it does not exist.",
                    version_handlers.CREATE,
                ),
                Operation.DELETE: OperationSpec(recovery.delete, "Soft-delete the key."),
            },
            "Versions of a key with their attributes.",
            captures=_NAME,
            exists=version_handlers.key_exists,
        ),
        PathSpec(
            "keys/{name}/rotate",
            _write_operation(partial(keys.rotate_now, hsm), "Create a new version of the key.", {}),
            "Rotates a key.",
            captures=_NAME,
        ),
        PathSpec(
            "keys/{name}/csr",
            _read_only_operation(
                partial(certificates.create_csr, hsm), "Create a CSR that is signed by the key.", certificates.CSR
            ),
            "Creates a certificate signing request (CSR) for a key.",
            captures=_NAME,
        ),
        PathSpec(
            "keys/{name}/import",
            _write_operation(partial(transfer.import_key, hsm), "Import an externally generated key.", transfer.IMPORT),
            "Imports a key.",
            captures=_NAME,
        ),
        PathSpec(
            "keys/{name}/import_version",
            _write_operation(
                partial(transfer.import_version, hsm),
                "Import a new version of the key.",
                transfer.IMPORT_VERSION,
                transfer.VAULT_IMPORT_VERSION,
            ),
            "Imports a key version.",
            captures=_NAME,
        ),
        PathSpec(
            "jose/{operation}/{name}",
            _read_only_operation(
                partial(jose.use, hsm),
                "Perform an operation, such as sign or decrypt, with an algorithm of RFC 7518.",
                USE,
            ),
            "Cryptographic operations using JSON Web Algorithms (RFC 7518).",
            captures={**_NAME, "operation": f"The operation to perform with the key: {', '.join(OPERATIONS)}."},
        ),
        PathSpec(
            "encrypt/{name}",
            _read_only_operation(
                partial(encryption.encrypt, hsm),
                "Encrypt data.",
                encryption.ENCRYPT_REQUEST,
                encryption.VAULT_ENCRYPT_REQUEST,
            ),
            "Encrypts data with a key.",
            captures=_EXISTING,
            exists=encryption.key_exists,
        ),
        PathSpec(
            "decrypt/{name}",
            _read_only_operation(partial(encryption.decrypt, hsm), "Decrypt a ciphertext.", encryption.DECRYPT_REQUEST),
            "Decrypts data with a key.",
            captures=_EXISTING,
        ),
        PathSpec(
            "rewrap/{name}",
            _read_only_operation(
                partial(encryption.rewrap, hsm),
                "Re-encrypt a ciphertext with a newer key version.",
                encryption.REWRAP_REQUEST,
                encryption.VAULT_REWRAP_REQUEST,
            ),
            "Re-encrypts ciphertexts without revealing their plaintext.",
            captures=_EXISTING,
        ),
        PathSpec(
            "datakey/{what}/{name}",
            _read_only_operation(
                partial(encryption.data_key, hsm), "Generate a data key and encrypt it.", encryption.DATA_KEY
            ),
            "Generates data keys for envelope encryption.",
            captures={
                **_NAME,
                "what": Capture(
                    "plaintext returns the data key and its ciphertext; wrapped returns only the ciphertext.",
                    choices=("plaintext", "wrapped"),
                    label="Output",
                ),
            },
        ),
    )

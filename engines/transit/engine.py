"""The transit engine's paths, and the rotation that it does by itself."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

import structlog

from holdfast.core.plugin import Field, Operation, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.contract import Handler
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, NoHsm, destroy_leftover
from holdfast.core.plugin.helpers.crypto.jose import USE
from holdfast.core.plugin.helpers.crypto.key_attributes import OPERATIONS
from holdfast.core.plugin.helpers.soft_delete import RULES_PATH
from holdfast.core.plugin.helpers.tool_paths import TOOL_PATHS
from holdfast.core.plugin.names import PAGING, scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.transit import (
    certificates,
    encryption,
    exporting,
    hsm,
    jose,
    keys,
    recovery,
    sealed,
    signing,
    store,
    transfer,
    versions,
)
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.making import rotate
from holdfast.proto.errors import FailedPrecondition, Unavailable, Unimplemented

ROTATIONS = 20
"""How many keys one piece of periodic work rotates."""


log = structlog.stdlib.get_logger(__name__)


class TransitEngine:
    """Everything is in the view, or in the hardware security module of the nodes."""

    type = "transit"
    help = "Encryption, signatures and HMACs with keys that stay here, as Vault's transit engine has them."
    period_s = 60.0

    def __init__(self, hsm: Hsm | None = None) -> None:
        self._hsm = hsm or NoHsm()
        self._planned: dict[str, bytes] = {}
        """See `hsm.rotate`."""
        self._paths = (*_PATHS, *_paths_of(self._hsm))

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return self._paths

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Rotate keys that are due, and remove those whose time to be brought back is over. What the HSM takes part in
        comes last: it may not answer."""
        if await recovery.purge_overdue(context, view):
            return True
        this_hour = store.hour_of(context.now)
        due = sorted(int(hour.rstrip("/")) for hour in await view.list(store.DUE, limit=10_000))
        rotated, in_hsm = 0, list[tuple[str, Key]]()
        for hour in (hour for hour in due if hour <= this_hour):
            async for name in scan(view, f"{store.DUE}/{hour}"):
                key = await store.find(view, name)
                if key is None or key.rotates_at is None or key.rotates_at > context.now:
                    continue
                if key.in_hsm:
                    in_hsm.append((name, key))
                    continue
                if rotated == ROTATIONS:
                    return True
                try:
                    await rotate(context, view, name, key)
                except FailedPrecondition:
                    continue  # it has as many versions as it may
                rotated += 1
        if rotated:
            return True
        for name, key in in_hsm:
            try:
                await hsm.rotate(self._hsm, self._planned, context, view, name, key)
            except FailedPrecondition:
                continue
            except (Unavailable, Unimplemented) as error:
                log.warning("hsm_key_not_rotated", problem=error.reason)
                return False
            return True
        return await destroy_leftover(self._hsm, context, view)


_NAME = {"name": "The name of the key."}
_ALGORITHM = {**_NAME, "algorithm": "The hash function."}


def _write(handler: Handler, text: str, members: Mapping[str, Field]) -> Mapping[Operation, OperationSpec]:
    return {Operation.UPDATE: OperationSpec(handler, text, members)}


def _use(handler: Handler, text: str, members: Mapping[str, Field]) -> Mapping[Operation, OperationSpec]:
    """An operation that changes no key."""
    return {Operation.UPDATE: OperationSpec(handler, text, members, in_turn=False, reads=True)}


_EXPORT = {Operation.READ: OperationSpec(exporting.export, "Read the keys themselves.")}
_BYOK = {Operation.READ: OperationSpec(exporting.export_wrapped, "Read the keys, wrapped for another one.")}
_WRAPPED = {**_NAME, "destination": "The name of an RSA key: the wrapping key of where they go."}
_EXPORTED = {**_NAME, "what": f"One of {', '.join(exporting.WHAT)}."}
_RESTORE = _write(transfer.restore, "Make a key of a backup.", transfer.RESTORE)

_PATHS: tuple[PathSpec, ...] = (
    PathSpec("keys", {Operation.LIST: OperationSpec(keys.listed, "List the keys.", PAGING)}, "The keys."),
    PathSpec(
        "keys/{name}",
        {
            Operation.READ: OperationSpec(keys.read, "Read its settings and versions, without secrets.", keys.READ),
            **_write(keys.create, "Make a key.", keys.CREATE),
            Operation.DELETE: OperationSpec(keys.delete, "Delete it, if its config allows that."),
        },
        "A key.",
        captures=_NAME,
    ),
    PathSpec(
        "keys/{name}/config",
        _write(keys.configure, "Change its settings.", keys.CONFIG),
        "A key's settings.",
        captures=_NAME,
    ),
    PathSpec(
        "keys/{name}/rotate", _write(keys.rotate_now, "Make a new version.", {}), "Rotates a key.", captures=_NAME
    ),
    PathSpec(
        "keys/{name}/trim",
        _write(keys.trim, "Remove the oldest versions for good.", keys.TRIM),
        "Trims a key.",
        captures=_NAME,
    ),
    PathSpec(
        "keys/{name}/set-certificate",
        _write(certificates.keep_chain, "Keep its certificate.", certificates.CHAIN),
        "Keeps a key's certificate.",
        captures=_NAME,
    ),
    PathSpec(
        "byok-export/{destination}/{name}", _BYOK, "Exports a key for one that was imported here.", captures=_WRAPPED
    ),
    PathSpec(
        "byok-export/{destination}/{name}/{version}",
        _BYOK,
        "Exports a version so.",
        captures={**_WRAPPED, "version": 'A number, or "latest".'},
    ),
    PathSpec(
        "wrapping_key",
        {Operation.READ: OperationSpec(transfer.wrapping_key, "Read it.", writes=True)},
        "The public key that what is imported is wrapped for.",
    ),
    PathSpec("export/{what}/{name}", _EXPORT, "Exports a key.", captures=_EXPORTED),
    PathSpec(
        "export/{what}/{name}/{version}",
        _EXPORT,
        "Exports a version.",
        captures={**_EXPORTED, "version": 'A number, or "latest".'},
    ),
    PathSpec(
        "backup/{name}",
        {Operation.READ: OperationSpec(transfer.back_up, "Back a key up, in plaintext.", writes=True)},
        "Backs a key up.",
        captures=_NAME,
    ),
    PathSpec("restore", _RESTORE, "Restores a key."),
    PathSpec("restore/{name}", _RESTORE, "Restores a key under another name.", captures=_NAME),
    PathSpec(
        "versions",
        {
            Operation.LIST: OperationSpec(
                versions.listed, "List the keys, each with its newest version.", versions.LIST_KEYS
            )
        },
        "The keys with their attributes.",
    ),
    PathSpec(
        "versions/{name}/{version}",
        {
            Operation.READ: OperationSpec(versions.read, "Read it, without secrets."),
            **_write(versions.update, "Change what it may be used for.", versions.UPDATE),
        },
        "A version with its attributes.",
        captures={**_NAME, "version": 'Its id or number, or "latest".'},
    ),
    PathSpec(
        "deleted",
        {Operation.LIST: OperationSpec(recovery.listed, "List them.", versions.LIST_KEYS)},
        "Deleted keys that can be brought back.",
    ),
    PathSpec(
        "deleted/{name}",
        {
            Operation.READ: OperationSpec(recovery.read, "Read it, without secrets."),
            Operation.DELETE: OperationSpec(recovery.purge, "Remove it for good."),
        },
        "A deleted key.",
        captures=_NAME,
    ),
    PathSpec(
        "recover/{name}", _write(recovery.recover, "Bring it back.", {}), "Recovers a deleted key.", captures=_NAME
    ),
    RULES_PATH,
    PathSpec(
        "sealed-backup/{name}",
        {Operation.READ: OperationSpec(sealed.back_up, "Back a key up, readable to this mount only.", writes=True)},
        "Backs a key up, sealed.",
        captures=_NAME,
    ),
    PathSpec(
        "sealed-restore", _write(sealed.restore, "Make a key of a sealed backup.", sealed.RESTORE), "Restores it."
    ),
    PathSpec(
        "config/keys",
        {
            Operation.READ: OperationSpec(keys.read_config, "Read it."),
            **_write(keys.write_config, "Change it.", keys.UPSERT),
        },
        "What holds for all keys of the mount.",
    ),
    *TOOL_PATHS,
)


def _paths_of(hsm: Hsm) -> Sequence[PathSpec]:
    """Those that may use keys in the HSM."""
    sign = _use(partial(signing.sign_input, hsm), "Sign.", signing.SIGN_REQUEST)
    verify = _use(partial(signing.verify, hsm), "Verify signatures or HMACs.", signing.VERIFY_REQUEST)
    hmac = _use(partial(signing.hmac, hsm), "Compute HMACs.", signing.HMAC_REQUEST)
    return (
        PathSpec("sign/{name}", sign, "Signs.", captures=_NAME),
        PathSpec("sign/{name}/{algorithm}", sign, "Signs.", captures=_ALGORITHM),
        PathSpec("verify/{name}", verify, "Verifies.", captures=_NAME),
        PathSpec("verify/{name}/{algorithm}", verify, "Verifies.", captures=_ALGORITHM),
        PathSpec("hmac/{name}", hmac, "Computes HMACs.", captures=_NAME),
        PathSpec("hmac/{name}/{algorithm}", hmac, "Computes HMACs.", captures=_ALGORITHM),
        PathSpec(
            "versions/{name}",
            {
                Operation.LIST: OperationSpec(versions.versions, "List its versions.", versions.LIST_VERSIONS),
                **_write(
                    partial(versions.create, hsm),
                    "Make or import a version, and the key if there is none.",
                    versions.CREATE,
                ),
                Operation.DELETE: OperationSpec(recovery.delete, "Delete the key so that it can be brought back."),
            },
            "Versions of a key with their attributes.",
            captures=_NAME,
            exists=versions.key_exists,
        ),
        PathSpec(
            "keys/{name}/csr",
            _use(partial(certificates.request, hsm), "Sign a request for a certificate.", certificates.CSR),
            "Has a key certified.",
            captures=_NAME,
        ),
        PathSpec(
            "keys/{name}/import",
            _write(partial(transfer.import_key, hsm), "Make a key of one made elsewhere.", transfer.IMPORT),
            "Imports a key.",
            captures=_NAME,
        ),
        PathSpec(
            "keys/{name}/import_version",
            _write(partial(transfer.import_version, hsm), "Bring a newer version.", transfer.IMPORT_VERSION),
            "Imports a version.",
            captures=_NAME,
        ),
        PathSpec(
            "jose/{operation}/{name}",
            _use(partial(jose.use, hsm), "Use a key by the names of JSON Web Algorithms.", USE),
            "Uses a key as JSON Web Algorithms say.",
            captures={**_NAME, "operation": f"One of {', '.join(OPERATIONS)}."},
        ),
        PathSpec(
            "encrypt/{name}",
            _use(partial(encryption.encrypt, hsm), "Encrypt.", encryption.ENCRYPT_REQUEST),
            "Encrypts.",
            captures=_NAME,
            exists=encryption.key_exists,
        ),
        PathSpec(
            "decrypt/{name}",
            _use(partial(encryption.decrypt, hsm), "Decrypt.", encryption.DECRYPT_REQUEST),
            "Decrypts.",
            captures=_NAME,
        ),
        PathSpec(
            "rewrap/{name}",
            _use(partial(encryption.rewrap, hsm), "Encrypt anew, with a newer version.", encryption.REWRAP_REQUEST),
            "Encrypts anew what is encrypted.",
            captures=_NAME,
        ),
        PathSpec(
            "datakey/{what}/{name}",
            _use(partial(encryption.data_key, hsm), "Draw a key and encrypt it.", encryption.DATA_KEY),
            "Draws keys for use elsewhere.",
            captures={
                **_NAME,
                "what": "plaintext, for the key and its ciphertext, or wrapped, for the ciphertext alone.",
            },
        ),
    )

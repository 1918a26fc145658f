"""The paths of certificates that the mount keeps."""

from __future__ import annotations

from functools import partial

from holdfast.core.plugin import Boolean, HandlerContext, Integer, Operation, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.crypto.jose import USE
from holdfast.core.plugin.helpers.crypto.key_attributes import OPERATIONS
from holdfast.core.plugin.helpers.soft_delete import RULES_PATH
from holdfast.core.plugin.names import PAGING, Limit
from holdfast.engines.pki.managed import handlers, key_use, recovery, register, store
from holdfast.engines.pki.managed.fields import CREATE, IMPORT, ISSUER, MERGE, POLICY, PRIVATE, VERSION

_CAPTURES = {
    "name": "The name of the certificate.",
    "version": 'A version\'s id or number, or "latest".',
    "operation": f"One of {', '.join(OPERATIONS)}.",
}
_LIST_VERSIONS = {
    "after": Integer("The last of the page before.", default=0),
    "limit": Limit("The maximum number of versions to return. If omitted, 0 or negative, all are returned."),
}
_LIST = {**PAGING, "deleted": Boolean("Whether deleted ones are listed, or the others.", default=False)}


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    return await store.find(view, ctx.fields["name"]) is not None


def _path(pattern: str, help_: str, *, captures: dict[str, str] | None = None, **operations: OperationSpec) -> PathSpec:
    named = _CAPTURES if captures is None else captures
    return PathSpec(
        f"managed/{pattern}",
        {Operation(name): spec for name, spec in operations.items()},
        help_,
        captures={name: text for name, text in named.items() if f"{{{name}}}" in pattern},
        exists=_exists if pattern == "certificates/{name}" else None,
    )


_ISSUER = {"name": "The name that policies have for it."}


def managed_paths(hsm: Hsm) -> tuple[PathSpec, ...]:
    """All of them. hsm: where keys may be that never leave it."""
    return (
        RULES_PATH,
        _path(
            "certificates",
            "The certificates that the mount keeps.",
            list=OperationSpec(handlers.listed, "List them, each with its newest version.", _LIST),
        ),
        _path(
            "certificates/{name}",
            "A certificate that the mount keeps with its key, and renews.",
            update=OperationSpec(partial(handlers.create, hsm), "Make a version, by a policy.", CREATE),
            delete=OperationSpec(recovery.delete, "Delete it so that it can be brought back."),
            list=OperationSpec(handlers.versions, "List its versions.", _LIST_VERSIONS),
        ),
        _path(
            "certificates/{name}/{version}",
            "A version of it.",
            read=OperationSpec(handlers.read, "Read it, without its key."),
            update=OperationSpec(handlers.update, "Change what is said of it.", VERSION),
        ),
        _path(
            "private/{name}/{version}",
            "A version of a certificate with its key.",
            read=OperationSpec(handlers.private, "Read both.", PRIVATE),
        ),
        _path(
            "keys/{name}",
            "A certificate's key, which stays here.",
            list=OperationSpec(key_use.listed, "List its versions.", _LIST_VERSIONS),
        ),
        _path(
            "keys/{name}/{version}",
            "A version of a certificate's key.",
            read=OperationSpec(key_use.read, "Read it, without secrets."),
        ),
        _path(
            "jose/{operation}/{name}",
            "Uses a certificate's key as JSON Web Algorithms say.",
            update=OperationSpec(
                partial(key_use.use, hsm),
                "Sign, decrypt and more, as far as the certificate allows.",
                USE,
                in_turn=False,
                reads=True,
            ),
        ),
        _path(
            "policies/{name}",
            "How versions of a certificate are made.",
            read=OperationSpec(handlers.read_policy, "Read it."),
            update=OperationSpec(handlers.write_policy, "Change it.", POLICY),
        ),
        _path(
            "pending/{name}",
            "The latest request for a version.",
            read=OperationSpec(handlers.read_pending, "Read it, with its signing request."),
            update=OperationSpec(handlers.cancel, "Give it up."),
            delete=OperationSpec(handlers.forget, "Remove it."),
        ),
        _path(
            "merge/{name}",
            "Completes a version that somebody else has signed.",
            update=OperationSpec(handlers.merge, "Bring its certificate.", MERGE),
        ),
        _path(
            "import/{name}",
            "Brings a certificate with its key.",
            update=OperationSpec(partial(handlers.bring, hsm), "Make a version of it.", IMPORT),
        ),
        _path(
            "deleted/{name}",
            "A deleted certificate.",
            read=OperationSpec(recovery.read, "Read it, without its key."),
            delete=OperationSpec(recovery.purge, "Remove it for good."),
        ),
        _path(
            "recover/{name}",
            "Recovers a deleted certificate.",
            update=OperationSpec(recovery.recover, "Bring it back."),
        ),
        _path(
            "backup/{name}",
            "Backs a certificate up with its keys.",
            read=OperationSpec(recovery.back_up, "Back it up, readable to this mount only.", writes=True),
        ),
        _path(
            "restore",
            "Restores a certificate.",
            update=OperationSpec(recovery.restore, "Make it of a backup.", recovery.RESTORE),
        ),
        _path(
            "contacts",
            "Who cares for the certificates.",
            read=OperationSpec(register.read_contacts, "Read who."),
            update=OperationSpec(register.write_contacts, "Name others in their place.", register.CONTACTS),
            delete=OperationSpec(register.delete_contacts, "Name nobody."),
        ),
        _path(
            "issuers",
            "Names that policies have for roles.",
            list=OperationSpec(register.issuers, "List them.", PAGING),
        ),
        _path(
            "issuers/{name}",
            "A name that policies have for a role.",
            captures=_ISSUER,
            read=OperationSpec(register.read_issuer, "Read it."),
            update=OperationSpec(register.write_issuer, "Make or change it.", ISSUER),
            delete=OperationSpec(register.delete_issuer, "Remove it."),
        ),
    )

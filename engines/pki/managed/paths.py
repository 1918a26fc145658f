"""The API paths of managed certificates, which the mount stores with their keys and renews automatically."""

from functools import partial

from holdfast.core.plugin import Boolean, HandlerContext, Integer, Operation, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.crypto.jose import USE
from holdfast.core.plugin.helpers.crypto.key_attributes import OPERATIONS
from holdfast.core.plugin.helpers.soft_delete import RULES_PATH
from holdfast.core.plugin.names import PAGING, Limit
from holdfast.engines.pki.managed import contacts_and_issuers as register
from holdfast.engines.pki.managed import handlers, recovery, store
from holdfast.engines.pki.managed import key_operations as key_use
from holdfast.engines.pki.managed.fields import CREATE, IMPORT, ISSUER, MERGE, POLICY, PRIVATE, UPDATE

_CAPTURES = {
    "name": "The name of the certificate.",
    "version": 'A version\'s id or number, or "latest".',
    "operation": f"The operation to perform with the certificate's key: {', '.join(OPERATIONS)}.",
}
_LIST_VERSIONS = {
    "after": Integer("The last version number of the previous page.", default=0),
    "limit": Limit("The maximum number of versions to return. If omitted, 0 or negative, all are returned."),
}
_LIST = {
    **PAGING,
    "deleted": Boolean("List deleted certificates instead of active ones.", default=False),
    "pending": Boolean("Also describe certificates whose first version is pending.", default=False),
}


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


_ISSUER = {"name": "The issuer name that certificate policies use."}


def managed_paths(hsm: Hsm) -> tuple[PathSpec, ...]:
    """Return all paths under managed/. `hsm` holds the keys of policies with hsm=true."""
    return (
        RULES_PATH,
        _path(
            "certificates",
            "The managed certificates.",
            list=OperationSpec(
                handlers.list_certificates, "List the managed certificates, each with its latest version.", _LIST
            ),
        ),
        _path(
            "certificates/{name}",
            "A managed certificate, which the mount stores with its key and renews.",
            update=OperationSpec(
                partial(handlers.create, hsm), "Create a version of the certificate from a policy.", CREATE
            ),
            delete=OperationSpec(recovery.delete, "Soft-delete the certificate."),
            list=OperationSpec(handlers.versions, "List the certificate's versions.", _LIST_VERSIONS),
        ),
        _path(
            "certificates/{name}/{version}",
            "A version of a managed certificate.",
            read=OperationSpec(handlers.read, "Read the certificate, without its private key."),
            update=OperationSpec(handlers.update, "Update the version's attributes.", UPDATE),
        ),
        _path(
            "private/{name}/{version}",
            "A version of a managed certificate with its private key.",
            read=OperationSpec(handlers.private, "Read the certificate and its private key.", PRIVATE),
        ),
        _path(
            "keys/{name}",
            "The key of a managed certificate.",
            list=OperationSpec(key_use.list_key_versions, "List the key of each certificate version.", _LIST_VERSIONS),
        ),
        _path(
            "keys/{name}/{version}",
            "A version of a certificate's key.",
            read=OperationSpec(key_use.read, "Read the public key and its attributes."),
        ),
        _path(
            "jose/{operation}/{name}",
            "Cryptographic operations with a certificate's key, using JSON Web Algorithms (RFC 7518).",
            update=OperationSpec(
                partial(key_use.use, hsm),
                "Perform an operation, such as sign or decrypt, that the certificate's key usage allows.",
                USE,
                serialize=False,
                reads=True,
            ),
        ),
        _path(
            "policies/{name}",
            "The policy by which versions of a certificate are created.",
            read=OperationSpec(handlers.read_policy, "Read the certificate's issuance and renewal policy."),
            update=OperationSpec(
                handlers.write_policy, "Update the certificate's issuance and renewal policy.", POLICY
            ),
        ),
        _path(
            "pending/{name}",
            "The latest request to create a version of a managed certificate.",
            read=OperationSpec(handlers.read_pending, "Read the pending certificate request and its CSR."),
            update=OperationSpec(handlers.cancel, "Cancel the pending certificate request."),
            delete=OperationSpec(handlers.delete_pending, "Delete the pending certificate request."),
        ),
        _path(
            "merge/{name}",
            "Completes a pending version that an external CA has signed.",
            update=OperationSpec(handlers.merge, "Merge the signed certificate with the pending key.", MERGE),
        ),
        _path(
            "import/{name}",
            "Imports a certificate with its private key.",
            update=OperationSpec(
                partial(handlers.import_certificate, hsm), "Import the certificate as a new version.", IMPORT
            ),
        ),
        _path(
            "deleted/{name}",
            "A deleted certificate.",
            read=OperationSpec(recovery.read, "Read the soft-deleted certificate, without its private key."),
            delete=OperationSpec(recovery.purge, "Permanently remove the deleted certificate."),
        ),
        _path(
            "recover/{name}",
            "Recovers a deleted certificate.",
            update=OperationSpec(recovery.recover, "Recover the deleted certificate."),
        ),
        _path(
            "backup/{name}",
            "Backs up a certificate with its keys.",
            read=OperationSpec(recovery.back_up, "Create a backup that only this mount can decrypt.", writes=True),
        ),
        _path(
            "restore",
            "Restores a managed certificate from a backup.",
            update=OperationSpec(recovery.restore, "Restore a certificate from a backup.", recovery.RESTORE),
        ),
        _path(
            "contacts",
            "The contacts for the managed certificates.",
            read=OperationSpec(register.read_contacts, "Read the contacts for managed certificates."),
            update=OperationSpec(
                register.write_contacts, "Replace the contacts for managed certificates.", register.CONTACTS
            ),
            delete=OperationSpec(register.delete_contacts, "Delete the contacts for managed certificates."),
        ),
        _path(
            "issuers",
            "The named issuers that the policies of managed certificates can select.",
            list=OperationSpec(register.issuers, "List the named issuers, each of which maps to a PKI role.", PAGING),
        ),
        _path(
            "issuers/{name}",
            "A named issuer: maps the issuer in a managed certificate's policy to the PKI role that signs.",
            captures=_ISSUER,
            read=OperationSpec(register.read_issuer, "Read the named issuer's PKI role and settings."),
            update=OperationSpec(
                register.write_issuer, "Create or update a named issuer, which maps to a PKI role.", ISSUER
            ),
            delete=OperationSpec(register.delete_issuer, "Delete the named issuer, but not its PKI role."),
        ),
    )

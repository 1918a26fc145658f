"""Decides who is served during an import, and who may use the operations that declare `imports`."""

from holdfast.core.imports.state import IMPORT_PATH, ImportState, Phase
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unavailable


def check_importer(state: ImportState, token: AuthenticatedToken | None, path: str) -> None:
    """Raise Unavailable unless a request is served while the import is incomplete. token: None if it is not valid.

    An unknown token gets the same error, because it may not have been imported yet, and a client discards a token that
    is denied. Any root token may use `sys/import`, so that an import can be resumed after its token was lost.
    """
    is_import_state = f"{path}/".startswith(f"{IMPORT_PATH}/")
    if token is not None and _is_root(token) and (token.hash == state.importer or is_import_state):
        return
    raise Unavailable(
        "this cluster serves no requests until the import of a Vault snapshot is complete: wait, or if the import was"
        " interrupted, run `holdfast migrate vault-snapshot` again with the same file"
    )


def check_import_operation(state: ImportState, token: AuthenticatedToken) -> None:
    """Raise unless a token may use an operation that sets IDs, hashes or times directly."""
    if not _is_root(token):
        raise PermissionDenied("permission denied: import paths require a root token")
    if state.phase is Phase.NONE:
        raise FailedPrecondition("import paths are open only during an import: use `holdfast migrate vault-snapshot`")
    if state.phase is Phase.ACTIVE:
        raise FailedPrecondition("import paths were closed permanently when this cluster was activated")


def _is_root(token: AuthenticatedToken) -> bool:
    return token.scope.is_root and ROOT_POLICY in token.entry.policies

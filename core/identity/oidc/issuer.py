"""The issuer of identity tokens and of OIDC providers.

Without a configured issuer, all nodes use the API address of the node that initialized the cluster. A cluster that an
earlier release initialized has no such record and never gets one, because its verifiers know the nodes' own addresses.
"""

from collections.abc import AsyncIterator, Collection

from holdfast.core.identity.oidc.records import DEFAULT, Store
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.internal.replicas import is_secondary
from holdfast.core.plugin.names import all_names
from holdfast.core.vault_mode_setting import is_vault_mode
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

_CLUSTER_ADDRESS = ROOT.shared("default-issuer")
_REMEDY = "write the address at which clients reach the cluster as issuer, and configure the verifiers with it"


def store_cluster_address(txn: Transaction, api_url: str) -> None:
    """Store a new cluster's default issuer, for all its namespaces."""
    if api_url:
        txn.put(_CLUSTER_ADDRESS, api_url.encode())


async def _stored_address(store: Store) -> str:
    if imported := (await store.config()).imported_address:
        return imported
    view = store.namespace_view
    record = await transaction_of(view).get(_CLUSTER_ADDRESS) if isinstance(view, View) else None
    return (record or b"").decode()


async def default_issuer_base(store: Store, ctx: HandlerContext, *, of_provider: bool) -> str:
    """Return the configured issuer, or else the default address. In Vault mode, providers prefer the address."""
    address = await _stored_address(store) or ctx.api_url
    if of_provider and ctx.vault_mode and address:
        return address
    return (await store.config()).issuer or address


async def issuer_of(store: Store, ctx: HandlerContext, own: str = "", below: str = "") -> str:
    """Return the issuer URL.

    own: an OIDC provider's own base URL, which overrides the issuer in the namespace's configuration.
    below: the path to append after `identity/oidc`, such as "/provider/<name>".
    """
    base = own or await default_issuer_base(store, ctx, of_provider=bool(below))
    if not base:
        raise FailedPrecondition(
            "no issuer is configured: write the address at which clients reach this cluster as issuer to"
            " identity/oidc/config, such as https://vault.example:8200"
        )
    return f"{base}/v1/{ctx.scope.path}identity/oidc{below}"


async def diagnose_issuers(
    ctx: HandlerContext, view: StorageView, addresses: Collection[str]
) -> AsyncIterator[Finding]:
    """Report the default issuers in use that verifiers cannot rely on.

    addresses: each member's host and port; empty in a worker, which does not know the members.
    """
    store = Store(view)
    problem = await _find_problem(ctx, store, addresses)
    if not problem:
        return
    is_configured = bool((await store.config()).issuer)
    if not is_configured and await store.view.list("role", limit=1):
        yield Finding("oidc/config", problem, _REMEDY)
    if not await store.view.list("client", limit=1):
        return
    if is_configured and not (isinstance(view, View) and await is_vault_mode(transaction_of(view))):
        return
    for name in sorted({DEFAULT, *await all_names(store.view, "provider")}):
        provider = await store.provider(name)
        if provider is not None and provider.allowed and not provider.issuer:
            yield Finding(f"oidc/provider/{name}", problem, _REMEDY)


async def _find_problem(ctx: HandlerContext, store: Store, addresses: Collection[str]) -> str:
    url = await _stored_address(store)
    if not url:
        return "no issuer is set, so each node signs with its own address, and verifiers reject the tokens of others"
    if not addresses or url == ctx.api_url or url.partition("://")[2] in addresses:
        return ""
    if (await store.config()).imported_address:
        return ""
    if await is_secondary(store.namespace_view):  # the address belongs to the primary, which checks it
        return ""
    return f"no issuer is set, and no member has the default address {url}, where verifiers fetch the keys"

"""Credential generation: access tokens, which expire automatically, and keys, which are deleted with their lease."""

import hashlib
import json
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any

from holdfast.common import insecure
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Response,
    SideEffect,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.helpers.provider_expiry import limit_lifetime
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext, RenewalRejected, limit_renewal
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import Deadline, SideEffectContext, Threads
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.client import GoogleClient
from holdfast.engines.gcp.key_creation import AccountKey, KeySource, describe_lost_keys
from holdfast.engines.gcp.keys import (
    JSON_FILE,
    KEY_BITS,
    PKCS12_FILE,
    RSA_2048,
    Credentials,
    certificate,
    fingerprint,
    key_file,
    project_of,
)
from holdfast.engines.gcp.obligations import (
    schedule_deletion,
)
from holdfast.engines.gcp.records import (
    CONSISTENT_AFTER_S,
    KEY,
    KEY_IDS,
    ROLESETS,
    STATIC,
    TOKEN,
    Account,
    Impersonated,
    PendingDeletion,
    load_config,
    load_config_for_issuing,
)
from holdfast.proto.errors import FailedPrecondition

_DEFAULT_ALGORITHM, _DEFAULT_TYPE = "KEY_ALG_UNSPECIFIED", "TYPE_UNSPECIFIED"
"""The values with which Google's API selects its defaults."""

_WEAK_KEY = insecure.Risk("key_algorithm", "an RSA key of 1024 bits is too weak", f"use {RSA_2048}")

KEY_PARAMETERS: Mapping[str, Field] = {
    "key_algorithm": Text(
        "The algorithm of the service account key. Defaults to RSA-2048.", choices=(*KEY_BITS, _DEFAULT_ALGORITHM)
    ),
    "key_type": Text(
        "The format of the key: a JSON credentials file (the default) or PKCS #12.",
        choices=(JSON_FILE, PKCS12_FILE, _DEFAULT_TYPE),
    ),
    "ttl": Duration("The TTL of the service account key's lease.", default=0),
}
IMPORTED_LEASE: Mapping[str, Field] = {
    "email": Text("The email address of the service account.", required=True),
    "key_id": Text("The id of the service account key.", pattern=r"[\w-]+", rule="a key id", required=True),
    "bindings_changed": Boolean("Whether the account's bindings have changed since the key was issued.", default=False),
}


class CredentialIssuer:
    """Generates and revokes service account credentials. `new_key` generates a private key of an algorithm."""

    def __init__(self, google: GoogleClient, threads: Threads, new_key: Callable[[str], str]) -> None:
        self._google = google
        self._threads = threads
        self._new_key = new_key

    async def token(self, ctx: HandlerContext, view: StorageView, account: Account) -> Response:
        """Generate an access token using the account's own key."""
        if account.secret_type != TOKEN:
            raise FailedPrecondition("this account generates keys, not access tokens: check its secret_type")
        config = await load_config_for_issuing(view, vault_mode=ctx.vault_mode)
        credentials = Credentials(
            client_email=account.email,
            private_key=account.private_key,
            private_key_id=account.private_key_id,
            token_uri=config.credentials.token_uri,
        )

        async def do(context: SideEffectContext) -> Mapping[str, Any]:
            response = await self._threads(
                self._google.token_of, credentials, account.token_scopes, ctx.now, context.until
            )
            return _token(ctx, response["access_token"], int(response.get("expires_in", 3600)))

        return Response(data={}, act=SideEffect(do=do))

    async def impersonated(self, ctx: HandlerContext, view: StorageView, account: Impersonated) -> Response:
        """Generate an access token by impersonating the account."""
        auth = (await load_config_for_issuing(view, vault_mode=ctx.vault_mode)).api_context(ctx.now)

        async def do(context: SideEffectContext) -> Mapping[str, Any]:
            response = await self._threads(
                self._google.impersonated,
                auth,
                account.service_account_email,
                account.token_scopes,
                account.ttl,
                context.until,
            )
            return _token(
                ctx, response["accessToken"], limit_lifetime(account.ttl, response.get("expireTime"), ctx.now)
            )

        return Response(data={}, act=SideEffect(do=do))

    async def key(self, ctx: HandlerContext, view: StorageView, account: Account) -> Response:
        """Generate a leased service account key."""
        if account.secret_type != KEY:
            raise FailedPrecondition("this account generates access tokens, not keys: check its secret_type")
        algorithm = ctx.data["key_algorithm"] if ctx.data["key_algorithm"] in KEY_BITS else RSA_2048
        kind = PKCS12_FILE if ctx.data["key_type"] == PKCS12_FILE else JSON_FILE
        warnings = insecure.accept([] if algorithm == RSA_2048 else [_WEAK_KEY])
        config = await load_config_for_issuing(view, vault_mode=ctx.vault_mode)
        auth, private_key = config.api_context(ctx.now), await ctx.generate(self._new_key, algorithm)
        max_ttl_s = config.max_ttl or ctx.mount_max_ttl_s or ctx.longest_ttl_s
        expires = ctx.now + timedelta(seconds=max_ttl_s, hours=1)

        public = fingerprint(private_key)  # identifies the lease's key, even if Google creates another in its place
        source = KeySource(self._google, auth, algorithm)
        key = AccountKey()

        def add_key(until: Deadline) -> str:
            nonlocal key
            client_id = self._google.client_id(auth, account.email, until) if kind == JSON_FILE else ""
            key = source.add(account.email, private_key, expires, until)
            credentials = Credentials(
                client_email=account.email,
                private_key=key.private_key,
                private_key_id=key.id,
                token_uri=config.credentials.token_uri,
                project_id=project_of(account.email) or config.credentials.project_id,
            )
            return key_file(kind, credentials, client_id, certificate(key.private_key, ctx.now, expires))

        async def do(context: SideEffectContext) -> Mapping[str, Any]:
            return {"private_key_data": await self._threads(add_key, context.until)}

        async def record(view: StorageView) -> None:
            view.put(f"{KEY_IDS}/{public}", key.id.encode())

        return Response(
            data={"key_algorithm": algorithm, "key_type": kind},
            warnings=warnings,
            lease=NewLease(
                ttl_s=ctx.data["ttl"] or config.ttl,
                max_ttl_s=config.max_ttl,
                private={"email": account.email, "public": public, "bindings": _digest(account.bindings)},
            ),
            act=SideEffect(do=do, record=record, lifetime_s=lambda: limit_lifetime(max_ttl_s, key.expiry, ctx.now)),
        )

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Apply the configured TTLs. Raises RenewalRejected if the key's account was deleted or has other bindings."""
        account = await _find_account(view, context.path)
        if account is None or account.email != context.private["email"]:
            raise RenewalRejected(
                "the lease cannot be renewed because its roleset or static account has been deleted or replaced"
            )
        if context.private.get("bindings") not in (None, _digest(account.bindings)):
            raise RenewalRejected("the lease cannot be renewed because its account's bindings have changed")
        config = await load_config(view, allows_node=True)
        return limit_renewal(context, config.ttl, config.max_ttl)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the lease's key. A new key that Google does not find yet is scheduled for deletion."""
        email, public = context.private["email"], context.private["public"]
        auth = (await load_config(view, allows_node=True)).api_context(context.now)
        key_id = (await view.get(f"{KEY_IDS}/{public}") or b"").decode()
        found = await self._threads.undo(self._google.remove_key, auth, email, public, key_id)
        view.delete(f"{KEY_IDS}/{public}")
        now, consistent_at = context.now.timestamp(), context.issued.timestamp() + CONSISTENT_AFTER_S
        if found or await _is_former_roleset_account(view, context.path, email):
            return
        deletion = PendingDeletion(email=email, key=public, key_id=key_id, search_until=consistent_at)
        if now < consistent_at:
            await schedule_deletion(view, f"key-{public}", deletion, now)
        elif lost := await describe_lost_keys(self._google, self._threads, auth, view, deletion):
            await left_in_place.note_in_mount(view, lost)


async def import_key(lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:
    """Return the private data of an imported key's lease. Its key id takes the place of the unknown fingerprint."""
    key_id, account = lease.data["key_id"], await _find_account(view, lease.path)
    view.put(f"{KEY_IDS}/{key_id}", key_id.encode())
    digest = "" if account is None or lease.data["bindings_changed"] else _digest(account.bindings)
    return {"email": lease.data["email"], "public": key_id, "bindings": digest}


async def _find_account(view: StorageView, path: str) -> Account | None:
    """Return the account of a key that was issued at key/NAME, roleset/NAME/key or static-account/NAME/key."""
    folder, _, rest = path.partition("/")
    return await find(view, f"{STATIC if folder == STATIC else ROLESETS}/{rest.partition('/')[0]}", Account)


async def _is_former_roleset_account(view: StorageView, path: str, email: str) -> bool:
    """Return whether a key's roleset was deleted or rotated. The deletion of its account then covers the key."""
    if not path.startswith((f"{ROLESETS}/", "key/")):
        return False
    account = await _find_account(view, path)
    return account is None or account.email != email


def _digest(bindings_text: str) -> str:
    roles = sorted({(resource, role) for resource, names in bindings.read(bindings_text).items() for role in names})
    return hashlib.sha256(json.dumps(roles).encode()).hexdigest()


def _token(ctx: HandlerContext, token: str, ttl_s: int) -> Mapping[str, Any]:
    return {"token": token, "token_ttl": ttl_s, "expires_at_seconds": int(ctx.now.timestamp()) + ttl_s}

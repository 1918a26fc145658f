"""Credential generation: access tokens, which expire automatically, and keys, which are deleted with their lease."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any

from holdfast.core.plugin import Act, Duration, Field, HandlerContext, NewLease, Response, StorageView, Text
from holdfast.core.plugin.acting import ActContext, Deadline, Threads
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.engines.gcp.client import GoogleClient
from holdfast.engines.gcp.keys import (
    JSON_FILE,
    PKCS12_FILE,
    Credentials,
    certificate,
    fingerprint,
    key_file,
    project_of,
)
from holdfast.engines.gcp.records import KEY, TOKEN, Account, Impersonated, load_config
from holdfast.proto.errors import FailedPrecondition

KEY_PARAMETERS: Mapping[str, Field] = {
    "key_algorithm": Text("The key's algorithm.", choices=("KEY_ALG_RSA_2048",)),
    "key_type": Text("The format of the key: a JSON credentials file or PKCS #12.", choices=(JSON_FILE, PKCS12_FILE)),
    "ttl": Duration("The TTL of the key.", default=0),
}


class CredentialIssuer:
    """Generates and revokes service account credentials. `new_key` generates a private key."""

    def __init__(self, google: GoogleClient, threads: Threads, new_key: Callable[[], str]) -> None:
        self._google = google
        self._threads = threads
        self._new_key = new_key

    async def token(self, ctx: HandlerContext, view: StorageView, account: Account) -> Response:
        """Generate an access token using the account's own key."""
        if account.secret_type != TOKEN:
            raise FailedPrecondition("this account generates keys, not access tokens: check its secret_type")
        config = await load_config(view)
        credentials = Credentials(
            client_email=account.email,
            private_key=account.private_key,
            private_key_id=account.private_key_id,
            token_uri=config.credentials.token_uri,
        )

        async def do(context: ActContext) -> Mapping[str, Any]:
            response = await self._threads(
                self._google.token_of, credentials, account.token_scopes, ctx.now, context.until
            )
            return _token(ctx, response["access_token"], int(response.get("expires_in", 3600)))

        return Response(data={}, act=Act(do=do))

    async def impersonated(self, ctx: HandlerContext, view: StorageView, account: Impersonated) -> Response:
        """Generate an access token by impersonating the account."""
        auth = (await load_config(view)).api_context(ctx.now)

        async def do(context: ActContext) -> Mapping[str, Any]:
            response = await self._threads(
                self._google.impersonated,
                auth,
                account.service_account_email,
                account.token_scopes,
                account.ttl,
                context.until,
            )
            return _token(ctx, response["accessToken"], account.ttl)

        return Response(data={}, act=Act(do=do))

    async def key(self, ctx: HandlerContext, view: StorageView, account: Account) -> Response:
        """Generate a leased service account key."""
        if account.secret_type != KEY:
            raise FailedPrecondition("this account generates access tokens, not keys: check its secret_type")
        config, kind = await load_config(view), ctx.data["key_type"] or JSON_FILE
        auth, private_key = config.api_context(ctx.now), await ctx.compute(self._new_key)
        max_ttl_s = config.max_ttl or ctx.mount_max_ttl_s or ctx.longest_ttl_s
        expires = ctx.now + timedelta(seconds=max_ttl_s, hours=1)

        def made(until: Deadline) -> str:
            public = certificate(private_key, ctx.now, expires)
            credentials = Credentials(
                client_email=account.email,
                private_key=private_key,
                private_key_id=self._google.add_key(auth, account.email, public, until),
                token_uri=config.credentials.token_uri,
                project_id=project_of(account.email) or config.credentials.project_id,
            )
            return key_file(kind, credentials, public)

        async def do(context: ActContext) -> Mapping[str, Any]:
            return {"private_key_data": await self._threads(made, context.until)}

        return Response(
            data={"key_algorithm": "KEY_ALG_RSA_2048", "key_type": kind},
            lease=NewLease(
                ttl_s=ctx.data["ttl"] or config.ttl,
                max_ttl_s=config.max_ttl,
                private={"email": account.email, "public": fingerprint(private_key)},
            ),
            act=Act(do=do),
        )

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the lease's key, if it exists."""
        private, auth = context.private, (await load_config(view)).api_context(context.now)
        await self._threads.undo(self._google.remove_key, auth, private["email"], private["public"])


def _token(ctx: HandlerContext, token: str, ttl_s: int) -> Mapping[str, Any]:
    return {"token": token, "token_ttl": ttl_s, "expires_at_seconds": int(ctx.now.timestamp()) + ttl_s}

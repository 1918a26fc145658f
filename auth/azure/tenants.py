"""Resolves a tenant's domain name to the ID that its tokens have.

The result is kept until the configuration is written, so a domain that moves to another tenant admits nobody there.
"""

import re

import msgspec

from holdfast.auth.azure.configuration import TENANT, Config
from holdfast.auth.common import observations
from holdfast.auth.common.http_client import fetch_json
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.proto.errors import Rejected

_KEYS_PATH = re.compile(r"(?<!/)/[^/]+/discovery/(v2\.0/)?keys$")
_ISSUER = re.compile(r"https://[^/]+/([0-9a-f-]{36})(/|/v2\.0)?")


async def resolve_tenant(ctx: HandlerContext, view: StorageView, config: Config) -> str:
    """Return the ID of the configured tenant, in lower case. Raises Unavailable."""
    name = config.tenant_id.lower()
    if "." not in name:
        return name
    stored = await observations.get(view, TENANT, source="config") or b""
    stored_name, _, tenant = stored.decode(errors="replace").partition(" ")
    if stored_name != name:
        tenant = await ctx.compute(_discover_tenant, config)
        await observations.put(view, TENANT, f"{name} {tenant}".encode(), source="config")
    return tenant


def _discover_tenant(config: Config) -> str:
    if config.jwks_url and not _KEYS_PATH.search(config.jwks_url):
        config = msgspec.structs.replace(config, jwks_url="", jwks_ca_pem="")
    authority = _KEYS_PATH.sub("", config.url("jwks_url"))
    url = f"{authority}/{config.tenant_id}/.well-known/openid-configuration"
    issuer = _ISSUER.fullmatch(str(fetch_json("Azure", url, config.jwks_ca_pem).get("issuer", "")).lower())
    if issuer is None:
        raise Rejected("Azure returned no tenant for the domain name in tenant_id: write the tenant's ID instead")
    return issuer[1]

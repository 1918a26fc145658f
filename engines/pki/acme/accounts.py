"""ACME account endpoints, and external account binding (EAB) keys."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import Attempt
from holdfast.engines.pki import records
from holdfast.engines.pki.acme import jws, store
from holdfast.engines.pki.acme.directory import AcmeRequest, AcmeResponse, account_of, directory_name
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.engines.pki.acme.store import Account, EabKey
from holdfast.proto.errors import NotFound

_PAGE = 100
_CONTACTS_MAX, _CONTACT_BYTES_MAX = 10, 256
_SECRET_START = jws.decode_base64url("holdfast-eab", "")
"""A fixed prefix, so that no EAB key starts with a dash and is mistaken for a command-line option."""


async def new_account(request: AcmeRequest) -> AcmeResponse:
    """Create an account, or return the existing account of the signing key."""
    payload, directory = request.message.fields(), request.directory
    path = f"acme/keys/{jws.thumbprint(request.key)}/{store.directory_hash(directory.name)}"
    existing_id = await request.view.get(path)
    if existing_id is not None:
        existing = await account_of(request.view, existing_id.decode())
        if existing is None:
            raise MissingRecord("the index of ACME keys points to a missing account", existing_id)
        if existing.status != store.VALID:
            raise Problem("unauthorized", f"the account of this key was {existing.status}")
        return _account_response(request, existing_id.decode(), existing)
    if payload.get("onlyReturnExisting"):
        raise Problem("accountDoesNotExist", "no account with this key exists in this directory")
    binding = await _verify_eab(request, payload.get("externalAccountBinding"))
    account = Account(
        key=request.key,
        directory=directory.name,
        contact=_contacts(payload.get("contact")),
        binding=binding,
        agreed=bool(payload.get("termsOfServiceAgreed")),
        used=request.now,
        created=request.now,
    )
    account_id = request.ctx.random_bytes(16).hex()
    if binding:
        request.view.delete(f"acme/eab/{binding}")
    request.view.put(path, account_id.encode())
    records.save(request.view, f"acme/accounts/{account_id}", account)
    return _account_response(request, account_id, account, 201)


def record_account_use(request: AcmeRequest) -> None:
    """Update the account's last-used time, at most once a day."""
    if request.signer_account.used <= request.now - store.DAY_S:
        account = msgspec.structs.replace(request.signer_account, used=request.now)
        records.save(request.view, f"acme/accounts/{request.account_id}", account)


async def tidy(view: StorageView, after: str, now: int, safety_s: int, attempt: Attempt) -> tuple[str, int, int]:
    """Examine one page of accounts, and delete those that have been unused for max_ttl plus `safety_s`.

    A revoked account is retained, so that its key cannot register again.
    Return the cursor for the next page ("" after the last page) and the numbers of examined and deleted accounts.
    """
    names, removed = await view.list("acme/accounts", after=after, limit=_PAGE), 0
    before = now - safety_s - (await store.config(view)).max_ttl
    for name in names:
        account = await attempt(f"acme/accounts/{name}", records.find, view, f"acme/accounts/{name}", Account)
        if account is not None and not account.used:
            records.save(view, f"acme/accounts/{name}", msgspec.structs.replace(account, used=now))
        elif account is not None and account.used < before and account.status != store.REVOKED:
            view.delete(f"acme/accounts/{name}")
            view.delete(f"acme/keys/{jws.thumbprint(account.key)}/{store.directory_hash(account.directory)}")
            removed += 1
    return names[-1] if len(names) >= _PAGE else "", len(names), removed


async def update_account(request: AcmeRequest) -> AcmeResponse:
    """Read an account, update its contacts or deactivate it."""
    if request.ctx.fields["account"] != request.account_id:
        raise Problem("unauthorized", "the account belongs to another client")
    account = request.signer_account
    if request.message.payload:
        payload = request.message.fields()
        if payload.get("status") == store.DEACTIVATED:
            account = msgspec.structs.replace(account, status=store.DEACTIVATED)
        if "contact" in payload:
            account = msgspec.structs.replace(account, contact=_contacts(payload["contact"]))
        records.save(request.view, f"acme/accounts/{request.account_id}", account)
    return _account_response(request, request.account_id, account)


async def change_key(request: AcmeRequest) -> AcmeResponse:
    """Roll over an account's key. The new key must sign the inner JWS (RFC 8555, 7.3.5)."""
    inner = jws.read(request.message.fields())
    key = jws.public_key(inner.header.get("jwk"))
    jws.check(inner, key)
    payload = inner.fields()
    if (
        inner.header.get("url") != request.message.header["url"]
        or payload.get("account") != request.message.header["kid"]
    ):
        raise malformed("the inner JWS has a different url or account than the request")
    if jws.public_key(payload.get("oldKey")) != request.key:
        raise malformed("oldKey is not the account's key")
    directory_hash, account = (
        store.directory_hash(request.directory.name),
        msgspec.structs.replace(request.signer_account, key=key),
    )
    path = f"acme/keys/{jws.thumbprint(key)}/{directory_hash}"
    if (other := await request.view.get(path)) is not None:
        body = {**malformed("another account has this key").to_response, "status": 409}
        location = ("Location", request.url("account", other.decode()))
        return AcmeResponse(body, 409, (location,), "application/problem+json")
    request.view.delete(f"acme/keys/{jws.thumbprint(request.key)}/{directory_hash}")
    request.view.put(path, request.account_id.encode())
    records.save(request.view, f"acme/accounts/{request.account_id}", account)
    return _account_response(request, request.account_id, account)


def _account_response(request: AcmeRequest, account_id: str, account: Account, status: int = 200) -> AcmeResponse:
    body = {
        "status": account.status,
        "contact": list(account.contact),
        "termsOfServiceAgreed": account.agreed,
        "orders": request.url("orders"),
    }
    return AcmeResponse(body, status, headers=(("Location", request.url("account", account_id)),))


def _contacts(value: Any) -> tuple[str, ...]:
    if value is None:
        return ()
    if not isinstance(value, Sequence) or isinstance(value, str) or len(value) > _CONTACTS_MAX:
        raise malformed(f"contact must be a list of up to {_CONTACTS_MAX} URLs")
    for contact in value:
        if not isinstance(contact, str) or len(contact.encode(errors="surrogatepass")) > _CONTACT_BYTES_MAX:
            raise Problem("invalidContact", f"each contact must be a URL of up to {_CONTACT_BYTES_MAX} bytes")
        if not contact.startswith("mailto:"):
            raise Problem("unsupportedContact", "each contact must be an email address, such as mailto:ada@example.com")
        if "," in contact or "?" in contact or "@" not in contact or not contact.isprintable():
            raise Problem("invalidContact", "each contact must contain exactly one email address and no header fields")
    return tuple(value)


# --- external account binding


async def _verify_eab(request: AcmeRequest, value: Any) -> str:
    """Verify a new account's EAB and return the EAB key's id, or "" if there is no binding.

    Raise Problem if the binding is invalid, or missing although it is required.
    """
    if value is None:
        if request.directory.config.eab_policy == "not-required":
            return ""
        raise Problem(
            "externalAccountRequired", "an external account binding is required: create an EAB key at acme/new-eab"
        )
    if not isinstance(value, Mapping):
        raise malformed("externalAccountBinding must be a JWS object")
    message = jws.read(value)
    name = str(message.header.get("kid", ""))
    binding = await records.find(request.view, f"acme/eab/{name}", EabKey) if _is_valid_eab_id(name) else None
    if binding is None or binding.directory != request.directory.name:
        raise Problem("unauthorized", "the EAB key is unknown or was already used: create a new one")
    jws.check_mac(message, binding.secret)
    same = message.header.get("url") == request.message.header["url"]
    if not same or jws.public_key(message.fields()) != request.key:
        raise Problem("unauthorized", "the external account binding was signed for another key or URL")
    return name


def _is_valid_eab_id(name: str) -> bool:
    return name.isascii() and name.replace("-", "").isalnum()


async def create_eab_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Create a single-use EAB key. Requires a token. As in Vault, the directory need not be available yet."""
    name, secret = records.new_id(ctx), _SECRET_START + ctx.random_bytes(32)
    binding = EabKey(secret=secret, directory=directory_name(ctx), created=rfc3339(ctx.now))
    records.save(view, f"acme/eab/{name}", binding)
    return Response(data={"id": name, "key": encode_unpadded(secret), **_eab_to_response(binding)})


async def list_eab_keys(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """List the unused EAB keys."""
    key_info = {}
    async for name in scan(view, "acme/eab"):
        binding = await records.find(view, f"acme/eab/{name}", EabKey)
        if binding is not None:
            key_info[name] = _eab_to_response(binding)
    if not key_info:
        raise NotFound("no unused EAB keys exist")
    return Response(data={"keys": sorted(key_info), "key_info": key_info})


async def delete_eab_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete an unused EAB key."""
    path = f"acme/eab/{ctx.fields['binding']}"
    existed = await view.get(path) is not None
    view.delete(path)
    if not existed:
        return Response(warnings=("no EAB key with this id exists: an account may have used it",))
    return Response(warnings=("the EAB key was deleted",) if ctx.vault_api else ())  # Vault's status is 200


def _eab_to_response(binding: EabKey) -> dict[str, str]:
    return {"key_type": "hs", "acme_directory": f"{binding.directory}/directory", "created_on": binding.created}


def key_authorization(token: str, key: str) -> str:
    """Return the key authorization, which ties a challenge token to the account key (RFC 8555, 8.1)."""
    return f"{token}.{jws.thumbprint(key)}"

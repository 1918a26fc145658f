"""`identity/oidc`: manages keys, roles, scopes, assignments, clients and providers, with Vault's paths and
parameters."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import urlsplit

import msgspec

from holdfast.common.descriptions import DESCRIPTION_BYTES_MAX
from holdfast.common.hcl import plain
from holdfast.core.identity import fields
from holdfast.core.identity.oidc import claims, retention, signing
from holdfast.core.identity.oidc.issuer import default_issuer_base
from holdfast.core.identity.oidc.records import (
    ALLOW_ALL,
    DAY_S,
    DEFAULT,
    EVERY,
    Assignment,
    ClaimScope,
    Client,
    Config,
    Key,
    Provider,
    Role,
    Store,
)
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.names import all_names, paced, scan
from holdfast.core.plugin.presentation import ENTITY_ID, GROUP_ID, Format, Reference
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

Write = Callable[[HandlerContext, Store, str], Awaitable[None]]
Show = Callable[[HandlerContext, Store, str], Awaitable[dict[str, Any] | None]]


@dataclass(frozen=True, kw_only=True)
class _Algorithm(Text):
    """A signing algorithm, with Vault's phrase for an unknown one."""

    def read(self, value: Any, name: str) -> Any:
        try:
            return super().read(value, name)
        except InvalidArgument as error:
            raise InvalidArgument(f"unknown signing algorithm: {error.message}", field=name) from None


_ISSUER = Text(
    "Scheme, host and port at which clients reach the cluster, such as https://vault.example:8200.", default=None
)
_ISSUER_WARNING = 'tokens from every cluster must now be validated against this issuer; write issuer="" to undo that'
_KEY: Mapping[str, Field] = {
    "algorithm": _Algorithm("Signing algorithm.", choices=signing.ALGORITHMS),
    "rotation_period": Duration("Interval between key rotations. Defaults to 24 hours."),
    "verification_ttl": Duration(
        "The minimum time for which a public key stays published after it is rotated out. Defaults to 24 hours."
    ),
    "allowed_client_ids": Texts(
        "Client IDs of the roles and clients that may use the key; * for all.", default=None, if_empty=IfEmpty.NOTHING
    ),
}
_ROTATE: Mapping[str, Field] = {
    "verification_ttl": Duration(
        "Withdraw the public key after this time, even if its tokens have not expired. By default, it outlasts them."
    )
}
_ROLE: Mapping[str, Field] = {
    "key": fields.Name("Name of the signing key.", refers_to=Reference("key", "oidc/key", built_in=("default",))),
    "template": Text(
        "Template of the claims, as JSON, optionally base64-encoded.",
        bytes_max=2 * claims.TEMPLATE_BYTES_MAX,
        default=None,
        value_format=Format.MULTILINE,
    ),
    "client_id": Text("Audience (aud claim) of the tokens. Generated if omitted."),
    "ttl": Duration("TTL of the identity tokens. Defaults to 24 hours."),
}
_SCOPE: Mapping[str, Field] = {
    "template": _ROLE["template"],
    "description": Text("Human-readable description of the scope.", bytes_max=DESCRIPTION_BYTES_MAX, default=None),
}
_ASSIGNMENT: Mapping[str, Field] = {
    "entity_ids": Texts(
        "IDs of the assigned entities; * for all.",
        default=None,
        refers_to=replace(ENTITY_ID, built_in=("*",)),
        if_empty=IfEmpty.NOTHING,
    ),
    "group_ids": Texts(
        "IDs of the assigned groups; * for all.",
        default=None,
        refers_to=replace(GROUP_ID, built_in=("*",)),
        if_empty=IfEmpty.NOTHING,
    ),
}
CLIENT_FIELDS: Mapping[str, Field] = {
    "key": fields.Name("Name of the signing key.", refers_to=Reference("key", "oidc/key", built_in=("default",))),
    "redirect_uris": Texts("Allowed redirect URIs.", default=None, value_format=Format.LINES, if_empty=IfEmpty.NOTHING),
    "assignments": fields.Names(
        "Assignments that define who may use the client; allow_all for everyone.",
        default=None,
        refers_to=Reference("assignment", "oidc/assignment", built_in=("allow_all",)),
        if_empty=IfEmpty.NOTHING,
    ),
    "client_type": Text(
        "confidential (with a client secret) or public. Cannot be changed later.", choices=("confidential", "public")
    ),
    "id_token_ttl": Duration("TTL of ID tokens. Defaults to 24 hours."),
    "access_token_ttl": Duration("TTL of access tokens. Defaults to 24 hours."),
}
_PROVIDER: Mapping[str, Field] = {
    "issuer": _ISSUER,
    "allowed_client_ids": Texts(
        "Client IDs that may use the provider; * for all.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "scopes_supported": fields.Names(
        "Names of the scopes that clients may request.",
        default=None,
        refers_to=Reference("scope", "oidc/scope"),
        if_empty=IfEmpty.NOTHING,
    ),
    "keep_session": Boolean(
        "Keep a user's login in the browser for other applications, until a logout or 15 minutes without use."
    ),
}
_PROVIDER_FILTER: Mapping[str, Field] = {"allowed_client_id": Text("List only the providers that allow this client.")}


def settings_paths() -> Sequence[PathSpec]:
    """Return the OIDC configuration paths."""
    rotate = OperationSpec(_rotate, "Rotate a signing key.", _ROTATE)
    return (
        PathSpec(
            "oidc/config",
            {
                Operation.READ: OperationSpec(_read_config, "Read the OIDC issuer."),
                Operation.UPDATE: OperationSpec(_write_config, "Set the OIDC issuer.", {"issuer": _ISSUER}),
            },
            "The issuer of identity tokens and of the OIDC providers.",
            null_clears=True,
        ),
        PathSpec(
            "oidc/key/{name}/rotate",
            {Operation.UPDATE: rotate},
            rotate.help,
            captures={"name": "Name of the signing key."},
        ),
        *_crud_paths("key", _KEY, _write_key, _show_key, "Signing keys for identity tokens and ID tokens."),
        *_crud_paths(
            "role", _ROLE, _write_role, _show_role, "Roles, which define the claims and TTL of identity tokens."
        ),
        *_crud_paths(
            "scope", _SCOPE, _write_scope, _show_scope, "Scopes, which define the claims that clients may request."
        ),
        *_crud_paths(
            "assignment",
            _ASSIGNMENT,
            _write_assignment,
            _show_assignment,
            "Assignments, which define the entities and groups that may use a client.",
        ),
        *_crud_paths(
            "client",
            CLIENT_FIELDS,
            write_client,
            _show_client,
            "Client applications that authenticate users through the OIDC provider.",
        ),
        *_crud_paths("provider", _PROVIDER, _write_provider, _show_provider, "OIDC providers."),
    )


_BUILT_IN = {"key": DEFAULT, "provider": DEFAULT, "assignment": ALLOW_ALL}
"""The built-in object of each kind."""

_WITH_KEY_INFO = ("client", "provider")
"""The kinds whose lists include `key_info`, as in Vault."""


def _crud_paths(
    folder: str, parameters: Mapping[str, Field], write: Write, show: Show, help_: str
) -> Sequence[PathSpec]:
    """Return the list, read, write and delete paths for one kind of OIDC object.

    folder: the kind, such as "key" or "role".
    write, show: the functions that store an object and that return its response data.
    """

    async def put(ctx: HandlerContext, view: StorageView) -> Response:
        store, name = Store(view), fields.checked_name(ctx.fields["name"])
        await write(ctx, store, name)
        provider = await store.provider(name) if folder == "provider" else None
        return _issuer_response(ctx, provider.issuer if provider else "")

    async def read(ctx: HandlerContext, view: StorageView) -> Response:
        result = await show(ctx, Store(view), ctx.fields["name"])
        if result is None:
            raise NotFound(f"no such {folder}: see identity/oidc/{folder}")
        return Response(data=result)

    async def delete(ctx: HandlerContext, view: StorageView) -> Response:
        store, name = Store(view), ctx.fields["name"]
        if users := await _referrers(store, folder, name):
            raise FailedPrecondition(
                f"this {folder} is in use by {', '.join(users[:10])}: update or delete those objects first"
            )
        if folder == "client" and (client := await store.get(f"client/{name}", Client)) is not None:
            store.view.delete(f"client-id/{client.id}")
        if folder in ("role", "client"):
            await retention.remember_issued(store, folder, name, None, ctx.now)
        store.view.delete(f"{folder}/{name}")
        return Response()

    async def names(ctx: HandlerContext, view: StorageView) -> Response:
        store = Store(view)
        built_in = {_BUILT_IN[folder]} if folder in _BUILT_IN else set[str]()
        listed = sorted({*await all_names(store.view, folder), *built_in})
        if folder not in _WITH_KEY_INFO:
            return Response(data={"keys": listed})
        details = {name: await show(ctx, store, name) or {} async for name in paced(listed)}
        if client_id := ctx.data.get("allowed_client_id"):
            listed = [name for name in listed if {client_id, EVERY} & set(details[name]["allowed_client_ids"])]
            details = {name: details[name] for name in listed}
        info = {name: {k: v for k, v in item.items() if k != "client_secret"} for name, item in details.items()}
        return Response(data={"keys": listed, "key_info": info})

    filters = _PROVIDER_FILTER if folder == "provider" else {}
    return (
        PathSpec(f"oidc/{folder}", {Operation.LIST: OperationSpec(names, f"List the OIDC {folder}s.", filters)}, help_),
        PathSpec(
            f"oidc/{folder}/{{name}}",
            {
                Operation.READ: OperationSpec(read, f"Read an OIDC {folder}."),
                Operation.UPDATE: OperationSpec(put, f"Create or update an OIDC {folder}.", parameters),
                Operation.DELETE: OperationSpec(delete, f"Delete an OIDC {folder}."),
            },
            help_,
            captures={"name": f"Name of the {folder}."},
            null_clears=True,
        ),
    )


_USES: Mapping[str, Sequence[tuple[str, Any, str]]] = {
    "key": (("client", Client, "key"), ("role", Role, "key")),
    "scope": (("provider", Provider, "scopes"),),
    "assignment": (("client", Client, "assignments"),),
}
"""The references to each kind of object: the referring folder, record type and field."""


async def _referrers(store: Store, folder: str, name: str) -> list[str]:
    """Return descriptions of the objects that refer to an object."""
    result: list[str] = []
    for user, kind, attribute in _USES.get(folder, ()):
        async for item in scan(store.view, user):
            uses = getattr(await store.get(f"{user}/{item}", kind), attribute, ())
            if name == uses or (isinstance(uses, tuple) and name in uses):
                result.append(f"the {user} {item}")
    return result


def _supplied(ctx: HandlerContext, names: Mapping[str, str]) -> dict[str, Any]:
    """Return the request's non-empty parameters, keyed by record field. names: maps each parameter to its field."""
    return {attribute: ctx.data[name] for name, attribute in names.items() if ctx.data.get(name) not in (None, "")}


def checked_issuer(issuer: str) -> str:
    """Return a normalized issuer. Raises InvalidArgument unless it consists of only a scheme, host and port."""
    parts = urlsplit(issuer)
    if parts.scheme not in ("https", "http") or not parts.hostname or parts.path.strip("/") or parts.query:
        raise InvalidArgument(
            "issuer must consist of a scheme, host and port, such as https://vault.example:8200", field="issuer"
        )
    return issuer.rstrip("/")


async def _read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    return Response(data={"issuer": (await Store(view).config()).issuer})


async def _write_config(ctx: HandlerContext, view: StorageView) -> Response:
    issuer = ctx.data["issuer"]
    store = Store(view)
    if issuer:
        store.put("config", msgspec.structs.replace(await store.config(), issuer=checked_issuer(issuer)))
    elif issuer is not None:
        store.put("config", Config())
    return _issuer_response(ctx, issuer)


def _issuer_response(ctx: HandlerContext, issuer: str | None) -> Response:
    return Response(warnings=(_ISSUER_WARNING,) if issuer and ctx.vault_api else ())


# --- keys


async def default_key(ctx: HandlerContext, store: Store, name: str) -> Key:
    """Return a named key, creating the default key on first use. Raises InvalidArgument if it does not exist."""
    key = await store.key(name)
    if key is None and name == DEFAULT:
        key = await _new_key(ctx, name)
        store.put(f"key/{name}", key)
    if key is None:
        raise InvalidArgument("no such signing key: see identity/oidc/key", field="key")
    return key


def _initial_settings(name: str) -> dict[str, Any]:
    allowed = (EVERY,) if name == DEFAULT else ()
    return {"algorithm": "RS256", "rotation_s": DAY_S, "verification_s": DAY_S, "allowed": allowed}


async def _new_key(ctx: HandlerContext, name: str, **changes: Any) -> Key:
    return await signing.create_key(ctx.generate, ctx.random_bytes, ctx.now, **(_initial_settings(name) | changes))


async def _published_until(ctx: HandlerContext, store: Store, name: str, key: Key) -> datetime:
    ttls = await retention.find_longest_ttls(store)
    return retention.published_until(key, ttls.get(name, 0), ctx.now)


async def _write_key(ctx: HandlerContext, store: Store, name: str) -> None:
    names = {"rotation_period": "rotation_s", "verification_ttl": "verification_s", "allowed_client_ids": "allowed"}
    changes = _supplied(ctx, {"algorithm": "algorithm", **names})
    if not changes.get("rotation_s", 60) >= 60:
        raise InvalidArgument("rotation_period must be at least one minute", field="rotation_period")
    before = await store.key(name)
    if before is None:
        key = await _new_key(ctx, name, **changes)
    else:
        algorithm = changes.pop("algorithm", before.algorithm)
        key = msgspec.structs.replace(before, **changes)
        if algorithm != before.algorithm:
            until = await _published_until(ctx, store, name, key)
            key = await signing.change_algorithm(key, algorithm, ctx.generate, ctx.random_bytes, ctx.now, until)
    store.put(f"key/{name}", key)


async def _show_key(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    key = await store.key(name)
    if key is None and name != DEFAULT:
        return None
    settings = _initial_settings(name) if key is None else msgspec.structs.asdict(key)
    return {
        "algorithm": settings["algorithm"],
        "rotation_period": settings["rotation_s"],
        "verification_ttl": settings["verification_s"],
        "allowed_client_ids": list(settings["allowed"]),
    }


async def _rotate(ctx: HandlerContext, view: StorageView) -> Response:
    store, name = Store(view), ctx.fields["name"]
    key = await store.key(name)
    if key is None and name == DEFAULT:
        key = await _new_key(ctx, name)
    if key is None:
        raise NotFound("no such key: see identity/oidc/key")
    verification_s = ctx.data["verification_ttl"]
    if verification_s is None:
        until = await _published_until(ctx, store, name, key)
    else:
        until = ctx.now + timedelta(seconds=verification_s)
    store.put(f"key/{name}", await signing.rotate(key, ctx.generate, ctx.random_bytes, ctx.now, until))
    return Response()


# --- roles and scopes


def _template(ctx: HandlerContext) -> dict[str, str]:
    if ctx.data["template"] is None:
        return {}
    text = plain(ctx.data["template"])
    claims.check(text)
    return {"template": text}


async def _write_role(ctx: HandlerContext, store: Store, name: str) -> None:
    changes = _supplied(ctx, {"key": "key", "client_id": "client_id", "ttl": "ttl_s"}) | _template(ctx)
    before = await store.get(f"role/{name}", Role)
    default_role = Role(key="", client_id=ctx.random_bytes(16).hex())
    role = msgspec.structs.replace(before or default_role, **changes)
    if not role.key:
        raise InvalidArgument("key is missing: specify the signing key for the role's tokens", field="key")
    await default_key(ctx, store, role.key)
    await retention.remember_issued(store, "role", name, role, ctx.now)
    store.put(f"role/{name}", role)


async def _show_role(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    role = await store.get(f"role/{name}", Role)
    if role is None:
        return None
    return {"client_id": role.client_id, "key": role.key, "template": role.template, "ttl": role.ttl_s}


async def _write_scope(ctx: HandlerContext, store: Store, name: str) -> None:
    if name == "openid":
        raise InvalidArgument("the openid scope is built in and has no claims of its own", field="name")
    before = await store.get(f"scope/{name}", ClaimScope) or ClaimScope()
    changes = _template(ctx)
    if ctx.data["description"] is not None:
        changes["description"] = ctx.data["description"]
    store.put(f"scope/{name}", msgspec.structs.replace(before, **changes))


async def _show_scope(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    scope = await store.get(f"scope/{name}", ClaimScope)
    return None if scope is None else {"template": scope.template, "description": scope.description}


# --- assignments, clients and providers


async def _write_assignment(ctx: HandlerContext, store: Store, name: str) -> None:
    if name == ALLOW_ALL:
        raise InvalidArgument("the allow_all assignment is built in and cannot be changed", field="name")
    before = await store.get(f"assignment/{name}", Assignment) or Assignment()
    changes = _supplied(ctx, {"entity_ids": "entity_ids", "group_ids": "group_ids"})
    store.put(f"assignment/{name}", msgspec.structs.replace(before, **changes))


async def _show_assignment(
    ctx: HandlerContext,  # noqa: ARG001  (a Show)
    store: Store,
    name: str,
) -> dict[str, Any] | None:
    result = await store.assignment(name)
    return None if result is None else {"entity_ids": list(result.entity_ids), "group_ids": list(result.group_ids)}


async def write_client(ctx: HandlerContext, store: Store, name: str) -> None:
    """Create or update an OIDC client from the request's parameters. Raises InvalidArgument."""
    parameters = {"id_token_ttl": "id_token_s", "access_token_ttl": "access_token_s"}
    changes = _supplied(
        ctx, {"key": "key", "redirect_uris": "redirect_uris", "assignments": "assignments", **parameters}
    )
    before, client_type = await store.get(f"client/{name}", Client), ctx.data["client_type"]
    if before is None:
        secret = "" if client_type == "public" else f"hfo_secret_{ctx.random_bytes(32).hex()}"
        client = Client(id=ctx.random_bytes(16).hex(), secret=secret, **changes)
        store.view.put(f"client-id/{client.id}", name.encode())
    else:
        if client_type and (client_type == "public") != (not before.secret):
            raise InvalidArgument("the type of a client cannot be changed: create a new client", field="client_type")
        client = msgspec.structs.replace(before, **changes)
    for uri in client.redirect_uris:
        parts = urlsplit(uri)
        if (
            parts.scheme in ("", "javascript", "data", "vbscript")
            or "#" in uri
            or (parts.scheme in ("http", "https") and not parts.hostname)
        ):
            raise InvalidArgument("redirect_uris must be absolute URLs without a fragment", field="redirect_uris")
    for assignment in client.assignments:
        if await store.assignment(assignment) is None:
            raise InvalidArgument("no such assignment: see identity/oidc/assignment", field="assignments")
    await default_key(ctx, store, client.key)
    await retention.remember_issued(store, "client", name, client, ctx.now)
    store.put(f"client/{name}", client)


async def _show_client(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    client = await store.get(f"client/{name}", Client)
    if client is None:
        return None
    secret = {"client_secret": client.secret} if client.secret else {}
    return {
        "client_id": client.id,
        **secret,
        "client_type": "confidential" if client.secret else "public",
        "key": client.key,
        "redirect_uris": list(client.redirect_uris),
        "assignments": list(client.assignments),
        "id_token_ttl": client.id_token_s,
        "access_token_ttl": client.access_token_s,
    }


async def _write_provider(ctx: HandlerContext, store: Store, name: str) -> None:
    changes = _supplied(
        ctx, {"allowed_client_ids": "allowed", "scopes_supported": "scopes", "keep_session": "keep_session"}
    )
    if (issuer := ctx.data["issuer"]) is not None:
        changes["issuer"] = issuer and checked_issuer(issuer)
    provider = msgspec.structs.replace(await store.provider(name) or Provider(), **changes)
    for scope in provider.scopes:
        if await store.get(f"scope/{scope}", ClaimScope) is None:
            raise InvalidArgument("no such scope: see identity/oidc/scope", field="scopes_supported")
    store.put(f"provider/{name}", provider)


async def _show_provider(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:
    provider = await store.provider(name)
    if provider is None:
        return None
    base = provider.issuer or await default_issuer_base(store, ctx, of_provider=True)
    return {
        "issuer": f"{base}/v1/{ctx.scope.path}identity/oidc/provider/{name}" if base else "",
        "allowed_client_ids": list(provider.allowed),
        "scopes_supported": list(provider.scopes),
        **({} if provider.keep_session is msgspec.UNSET else {"keep_session": provider.keep_session}),
    }

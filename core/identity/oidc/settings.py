"""`identity/oidc`: signing keys, roles, scopes, assignments, clients and providers. Paths and members are Vault's."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

import msgspec

from holdfast.common.hcl import plain
from holdfast.core.identity import fields
from holdfast.core.identity.oidc import claims, signing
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
    Duration,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.names import all_names, paced, scan
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

Write = Callable[[HandlerContext, Store, str], Awaitable[None]]
Show = Callable[[HandlerContext, Store, str], Awaitable[dict[str, Any] | None]]


_ISSUER = Text("Scheme, host and port at which applications reach the cluster, such as https://vault.example:8200.")
_KEY: Mapping[str, Field] = {
    "algorithm": Text("Of its signatures.", choices=signing.ALGORITHMS),
    "rotation_period": Duration("How often another key signs: every 24 hours."),
    "verification_ttl": Duration("How long a key is shown once it signs no more: 24 hours."),
    "allowed_client_ids": Texts("Of the roles and clients that may use it; * for all.", default=None),
}
_ROLE: Mapping[str, Field] = {
    "key": fields.Name("The signing key."),
    "template": Text("Claims, as JSON or in base64.", bytes_max=2 * claims.TEMPLATE_BYTES_MAX),
    "client_id": Text("What the token is for, its audience; one is made up when not given."),
    "ttl": Duration("How long a token lives: 24 hours."),
}
_SCOPE: Mapping[str, Field] = {"template": _ROLE["template"], "description": Text("For people.")}
_ASSIGNMENT: Mapping[str, Field] = {
    "entity_ids": Texts("Entities; * for all.", default=None),
    "group_ids": Texts("Groups; * for all.", default=None),
}
_CLIENT: Mapping[str, Field] = {
    "key": fields.Name("The signing key."),
    "redirect_uris": Texts("Where people may be sent back to.", default=None),
    "assignments": fields.Names("Who may use it; allow_all for everybody.", default=None),
    "client_type": Text("confidential, with a secret, or public; it stays.", choices=("confidential", "public")),
    "id_token_ttl": Duration("How long an ID token lives: 24 hours."),
    "access_token_ttl": Duration("How long an access token lives: 24 hours."),
}
_PROVIDER: Mapping[str, Field] = {
    "issuer": _ISSUER,
    "allowed_client_ids": Texts("The clients that may use it; * for all.", default=None),
    "scopes_supported": fields.Names("Names of scopes.", default=None),
}


def settings_paths() -> Sequence[PathSpec]:
    """The paths that set things up."""
    rotate = OperationSpec(_rotate, "Have the next key sign.", {"verification_ttl": _KEY["verification_ttl"]})
    return (
        PathSpec(
            "oidc/config",
            {
                Operation.READ: OperationSpec(_read_config, "Read it."),
                Operation.UPDATE: OperationSpec(_write_config, "Set it.", {"issuer": _ISSUER}),
            },
            "What tokens say who has issued them.",
        ),
        PathSpec("oidc/key/{name}/rotate", {Operation.UPDATE: rotate}, rotate.help, captures={"name": "The key."}),
        *_kind("key", _KEY, _write_key, _show_key, "Signing keys."),
        *_kind("role", _ROLE, _write_role, _show_role, "What identity tokens are like."),
        *_kind("scope", _SCOPE, _write_scope, _show_scope, "Claims that applications may ask for."),
        *_kind("assignment", _ASSIGNMENT, _write_assignment, _show_assignment, "Who may use applications."),
        *_kind("client", _CLIENT, _write_client, _show_client, "Applications that log people in here."),
        *_kind("provider", _PROVIDER, _write_provider, _show_provider, "OpenID providers."),
    )


_ALWAYS = {"key": DEFAULT, "provider": DEFAULT, "assignment": ALLOW_ALL}
"""What is there without being made."""

_DESCRIBED = ("client", "provider")
"""Lists that say more than names, as Vault's."""


def _kind(folder: str, members: Mapping[str, Field], write: Write, show: Show, help_: str) -> Sequence[PathSpec]:
    """The paths of one kind of thing."""

    async def put(ctx: HandlerContext, view: StorageView) -> Response:
        await write(ctx, Store(view), fields.checked_name(ctx.fields["name"]))
        return Response()

    async def read(ctx: HandlerContext, view: StorageView) -> Response:
        found = await show(ctx, Store(view), ctx.fields["name"])
        if found is None:
            raise NotFound(f"there is no such {folder}: see identity/oidc/{folder}")
        return Response(data=found)

    async def delete(ctx: HandlerContext, view: StorageView) -> Response:
        store, name = Store(view), ctx.fields["name"]
        if users := await _users(store, folder, name):
            raise FailedPrecondition(f"this {folder} is in use by {', '.join(users[:10])}: change those first")
        if folder == "client" and (client := await store.get(f"client/{name}", Client)) is not None:
            store.view.delete(f"client-id/{client.id}")
        store.view.delete(f"{folder}/{name}")
        return Response()

    async def names(ctx: HandlerContext, view: StorageView) -> Response:
        store = Store(view)
        always = {_ALWAYS[folder]} if folder in _ALWAYS else set[str]()
        listed = sorted({*await all_names(store.view, folder), *always})
        if folder not in _DESCRIBED:
            return Response(data={"keys": listed})
        shown = {name: await show(ctx, store, name) or {} async for name in paced(listed)}
        info = {name: {k: v for k, v in one.items() if k != "client_secret"} for name, one in shown.items()}
        return Response(data={"keys": listed, "key_info": info})

    return (
        PathSpec(f"oidc/{folder}", {Operation.LIST: OperationSpec(names, "List them.")}, help_),
        PathSpec(
            f"oidc/{folder}/{{name}}",
            {
                Operation.READ: OperationSpec(read, "Read it."),
                Operation.UPDATE: OperationSpec(put, "Make it, or change what is given.", members),
                Operation.DELETE: OperationSpec(delete, "Delete it."),
            },
            help_,
            captures={"name": "Its name."},
        ),
    )


_USES: Mapping[str, Sequence[tuple[str, Any, str]]] = {
    "key": (("client", Client, "key"), ("role", Role, "key")),
    "scope": (("provider", Provider, "scopes"),),
    "assignment": (("client", Client, "assignments"),),
}
"""What names a thing of a kind: in which folder, of which form, in which member."""


async def _users(store: Store, folder: str, name: str) -> list[str]:
    """What would miss a thing."""
    found: list[str] = []
    for user, kind, member in _USES.get(folder, ()):
        async for one in scan(store.view, user):
            uses = getattr(await store.get(f"{user}/{one}", kind), member, ())
            if name == uses or (isinstance(uses, tuple) and name in uses):
                found.append(f"the {user} {one}")
    return found


def _given(ctx: HandlerContext, names: Mapping[str, str]) -> dict[str, Any]:
    """What was sent, by the names of a record's members."""
    return {member: ctx.data[name] for name, member in names.items() if ctx.data.get(name) not in (None, "")}


def checked_issuer(issuer: str) -> str:
    """Raises InvalidArgument for what is more or less than scheme, host and port."""
    parts = urlsplit(issuer)
    if parts.scheme not in ("https", "http") or not parts.hostname or parts.path.strip("/") or parts.query:
        raise InvalidArgument(
            "issuer must be scheme, host and port, such as https://vault.example:8200", field="issuer"
        )
    return issuer.rstrip("/")


async def _read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    return Response(data={"issuer": (await Store(view).config()).issuer})


async def _write_config(ctx: HandlerContext, view: StorageView) -> Response:
    issuer = ctx.data["issuer"]
    Store(view).put("config", Config(issuer=checked_issuer(issuer) if issuer else ""))
    return Response()


# --- keys


async def default_key(ctx: HandlerContext, store: Store, name: str) -> Key:
    """A signing key; the default one is made when somebody first needs it. Raises InvalidArgument."""
    key = await store.key(name)
    if key is None and name == DEFAULT:
        key = await _new_key(ctx, allowed=(EVERY,))
        store.put(f"key/{name}", key)
    if key is None:
        raise InvalidArgument("there is no such signing key: see identity/oidc/key", field="key")
    return key


_NEW_KEY: Mapping[str, Any] = {"algorithm": "RS256", "rotation_s": DAY_S, "verification_s": DAY_S, "allowed": ()}


async def _new_key(ctx: HandlerContext, **given: Any) -> Key:
    return await signing.made(ctx.compute, ctx.random_bytes, ctx.now, **{**_NEW_KEY, **given})


async def _write_key(ctx: HandlerContext, store: Store, name: str) -> None:
    names = {"rotation_period": "rotation_s", "verification_ttl": "verification_s", "allowed_client_ids": "allowed"}
    given = _given(ctx, {"algorithm": "algorithm", **names})
    if not given.get("rotation_s", 60) >= 60:
        raise InvalidArgument("rotation_period must be a minute or more", field="rotation_period")
    before = await store.key(name)
    if before is None:
        key = await _new_key(ctx, **given)
    elif given.get("algorithm", before.algorithm) != before.algorithm:
        raise InvalidArgument("a key keeps its algorithm: make another key", field="algorithm")
    else:
        key = msgspec.structs.replace(before, **given)
    store.put(f"key/{name}", key)


async def _show_key(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    key = await store.key(name)
    if key is None and name != DEFAULT:
        return None
    settings = {**_NEW_KEY, "allowed": (EVERY,)} if key is None else msgspec.structs.asdict(key)
    return {
        "algorithm": settings["algorithm"],
        "rotation_period": settings["rotation_s"],
        "verification_ttl": settings["verification_s"],
        "allowed_client_ids": list(settings["allowed"]),
    }


async def _rotate(ctx: HandlerContext, view: StorageView) -> Response:
    store, name = Store(view), ctx.fields["name"]
    key = await store.key(name)
    if key is None:
        raise NotFound("there is no such key: see identity/oidc/key")
    shown_s = ctx.data["verification_ttl"]
    store.put(f"key/{name}", await signing.rotated(key, ctx.compute, ctx.random_bytes, ctx.now, shown_s))
    return Response()


# --- roles and scopes


def _template(ctx: HandlerContext) -> dict[str, str]:
    if not ctx.data["template"]:
        return {}
    text = plain(ctx.data["template"])
    claims.check(text)
    return {"template": text}


async def _write_role(ctx: HandlerContext, store: Store, name: str) -> None:
    given = _given(ctx, {"key": "key", "client_id": "client_id", "ttl": "ttl_s"}) | _template(ctx)
    before = await store.get(f"role/{name}", Role)
    made_up = Role(key="", client_id=ctx.random_bytes(16).hex())
    role = msgspec.structs.replace(before or made_up, **given)
    if not role.key:
        raise InvalidArgument("key is missing: the signing key of its tokens", field="key")
    await default_key(ctx, store, role.key)
    store.put(f"role/{name}", role)


async def _show_role(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    role = await store.get(f"role/{name}", Role)
    if role is None:
        return None
    return {"client_id": role.client_id, "key": role.key, "template": role.template, "ttl": role.ttl_s}


async def _write_scope(ctx: HandlerContext, store: Store, name: str) -> None:
    if name == "openid":
        raise InvalidArgument("the scope openid is always there, and has no claims of its own", field="name")
    before = await store.get(f"scope/{name}", ClaimScope) or ClaimScope()
    given = _given(ctx, {"description": "description"}) | _template(ctx)
    store.put(f"scope/{name}", msgspec.structs.replace(before, **given))


async def _show_scope(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:  # noqa: ARG001  (a Show)
    scope = await store.get(f"scope/{name}", ClaimScope)
    return None if scope is None else {"template": scope.template, "description": scope.description}


# --- who may use what


async def _write_assignment(ctx: HandlerContext, store: Store, name: str) -> None:
    if name == ALLOW_ALL:
        raise InvalidArgument("allow_all is everybody, and stays so", field="name")
    before = await store.get(f"assignment/{name}", Assignment) or Assignment()
    given = _given(ctx, {"entity_ids": "entity_ids", "group_ids": "group_ids"})
    store.put(f"assignment/{name}", msgspec.structs.replace(before, **given))


async def _show_assignment(
    ctx: HandlerContext, store: Store, name: str  # noqa: ARG001  (a Show)
) -> dict[str, Any] | None:  # fmt: skip
    found = await store.assignment(name)
    return None if found is None else {"entity_ids": list(found.entity_ids), "group_ids": list(found.group_ids)}


async def _write_client(ctx: HandlerContext, store: Store, name: str) -> None:
    members = {"id_token_ttl": "id_token_s", "access_token_ttl": "access_token_s"}
    given = _given(ctx, {"key": "key", "redirect_uris": "redirect_uris", "assignments": "assignments", **members})
    before, wanted = await store.get(f"client/{name}", Client), ctx.data["client_type"]
    if before is None:
        secret = "" if wanted == "public" else f"hfo_secret_{ctx.random_bytes(32).hex()}"
        client = Client(id=ctx.random_bytes(16).hex(), secret=secret, **given)
        store.view.put(f"client-id/{client.id}", name.encode())
    else:
        if wanted and (wanted == "public") != (not before.secret):
            raise InvalidArgument("a client keeps its type: make another client", field="client_type")
        client = msgspec.structs.replace(before, **given)
    for uri in client.redirect_uris:
        parts = urlsplit(uri)
        if (
            parts.scheme in ("", "javascript", "data", "vbscript")
            or "#" in uri
            or (parts.scheme in ("http", "https") and not parts.hostname)
        ):
            raise InvalidArgument("redirect_uris must be whole URLs, without a fragment", field="redirect_uris")
    for assignment in client.assignments:
        if await store.assignment(assignment) is None:
            raise InvalidArgument("there is no such assignment: see identity/oidc/assignment", field="assignments")
    await default_key(ctx, store, client.key)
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
    given = _given(ctx, {"issuer": "issuer", "allowed_client_ids": "allowed", "scopes_supported": "scopes"})
    if "issuer" in given:
        given["issuer"] = checked_issuer(given["issuer"])
    provider = msgspec.structs.replace(await store.provider(name) or Provider(), **given)
    for scope in provider.scopes:
        if await store.get(f"scope/{scope}", ClaimScope) is None:
            raise InvalidArgument("there is no such scope: see identity/oidc/scope", field="scopes_supported")
    store.put(f"provider/{name}", provider)


async def _show_provider(ctx: HandlerContext, store: Store, name: str) -> dict[str, Any] | None:
    provider = await store.provider(name)
    if provider is None:
        return None
    base = provider.issuer or (await store.config()).issuer
    return {
        "issuer": f"{base}/v1/{ctx.scope.path}identity/oidc/provider/{name}" if base else "",
        "allowed_client_ids": list(provider.allowed),
        "scopes_supported": list(provider.scopes),
    }

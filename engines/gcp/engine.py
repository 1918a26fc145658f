"""The GCP engine's routes, compatible with Vault's.

Rolesets and static accounts are in `accounts.py`, credential generation in `credential_issuer.py` and the API client in
`client.py`.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from typing import Any

import msgspec

from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
    Texts,
    obligations,
)
from holdfast.core.plugin.declared import parameters, response
from holdfast.core.plugin.effects import Effect, Via, vault_routes, with_effects
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import JsonText
from holdfast.core.plugin.helpers.credentials.root_settings import NO_SCHEDULED_ROTATION, NO_WORKLOAD_IDENTITY
from holdfast.core.plugin.helpers.due_index import DUE, do_first_due, review_due
from holdfast.core.plugin.helpers.http_json import check_url
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import ROTATION_FIELDS, UNCONFIRMED, EnginePresentation, Format, masked, unmasked
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.removals import Removals
from holdfast.core.plugin.side_effects import LATE_S, SideEffectContext, Threads
from holdfast.engines.gcp.accounts import Accounts
from holdfast.engines.gcp.cleanup import Cleanup
from holdfast.engines.gcp.client import ENDPOINT, GoogleClient
from holdfast.engines.gcp.credential_issuer import IMPORTED_LEASE, CredentialIssuer, import_key
from holdfast.engines.gcp.external_state import EXTERNAL_STATE
from holdfast.engines.gcp.key_creation import AccountKey, KeySource
from holdfast.engines.gcp.keys import fingerprint, is_rsa_key, new_key, read_credentials
from holdfast.engines.gcp.obligations import (
    OBLIGATIONS,
    describe_in_use,
    is_in_use,
    schedule_deletion,
)
from holdfast.engines.gcp.provisioning import PolicyLocks
from holdfast.engines.gcp.records import (
    CONFIG,
    CONSISTENT_AFTER_S,
    DOOMED,
    IMPERSONATED,
    PENDING_CONFIG,
    PROPAGATION_S,
    ROLESETS,
    STATIC,
    Config,
    Impersonated,
    PendingConfig,
    PendingDeletion,
    load_config,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_ROOT_KEY_LIFETIME = timedelta(days=3650)

_NO_CREDENTIALS = (
    "the engine cannot issue secrets until credentials is set: only Vault mode uses the node's own identity"
)

_CONFIG: Mapping[str, Field] = {
    "credentials": JsonText(
        "The JSON key file of the engine's service account.", secret=True, default=None, if_empty=IfEmpty.EVERYTHING
    ),
    **parameters(PendingConfig),
}
_IMPERSONATED: Mapping[str, Field] = {
    "service_account_email": Text(
        "The service account to impersonate. The engine's own account must be allowed to create tokens for it.",
        default=None,
    ),
    "token_scopes": Texts(
        "The OAuth scopes of access tokens. Defaults to cloud-platform.", default=None, if_empty=IfEmpty.EVERYTHING
    ),
    "ttl": Duration("The TTL of access tokens. Defaults to one hour.", maximum=12 * 3600),
}

_IMPERSONATED_ACCOUNTS = Folder(IMPERSONATED, Impersonated, "account", "The name of the impersonated account.")

_EFFECTS = (
    *(  # `token/NAME` and `key/NAME` are Vault's deprecated paths
        Effect(
            f"roleset.generate_{secret}",
            f"{operation} roleset/{{name}}/{secret}",
            (Via(f"{operation} {secret}/{{name}}"),),
        )
        for secret in ("token", "key")
        for operation in ("read", "update")
    ),
    Effect("roleset.rotate_key", "update roleset/{name}/rotate-key", vault_routes("update roleset/{name}/rotate")),
    *(
        Effect(f"{kind.replace('-', '_')}.list", f"list {kind}s", vault_routes(f"list {kind}"))
        for kind in ("roleset", "static-account", "impersonated-account")
    ),
)


class GcpEngine:
    """The GCP secrets engine. All persistent state is in the storage view. `make_key` generates a private key."""

    type = "gcp"
    layout = Layout(
        ObjectKind("role", "roleset/"),
        ObjectKind("role", "static-account/"),
        ObjectKind("role", "impersonated-account/"),
        ObjectKind("configuration", "config/root", "config"),
        derived=("key-id/", "prior-grants/"),
    )
    help = "Dynamic Google Cloud service account keys and access tokens, compatible with Vault's GCP engine."
    presentation = EnginePresentation(
        response_fields=(
            *masked("token private_key_data"),
            *unmasked("token_ttl", Format.DURATION),
            *unmasked("expires_at_seconds", Format.UNIX_TIME, label="Expiration"),
            *unmasked(
                "key_algorithm key_type service_account_email service_account_project project identity_token_audience"
            ),
            *ROTATION_FIELDS,
        ),
        main_list="roleset",
    )
    external_state = EXTERNAL_STATE
    sole_routes = (
        "config",
        "config/rotate-root",
        "impersonated-account/{name}",
        "impersonated-account/{name}/token",
        "roleset/{name}",
        "static-account/{name}",
        "static-account/{name}/key",
        "static-account/{name}/rotate-key",
        "static-account/{name}/token",
    )
    period_s = 10
    work_folders = (DUE,)
    imported_lease_fields = IMPORTED_LEASE

    def __init__(self, google: GoogleClient | None = None, make_key: Callable[..., str] = new_key) -> None:
        self._google = google or GoogleClient()
        self._new_key = make_key
        self._threads = Threads()
        self._secrets = CredentialIssuer(self._google, self._threads, make_key)
        self._cleanup = Cleanup(self._google, self._threads)
        self.removals = Removals(
            store=OBLIGATIONS,
            config_path=CONFIG,
            remove=self._cleanup.remove,
            is_in_use=is_in_use,
            describe_in_use=describe_in_use,
        )
        self.attention = self.removals.attention()
        locks = PolicyLocks()
        self._accounts = [
            Accounts(folder, self._google, self._threads, self._secrets, make_key, cleanup=self._cleanup, locks=locks)
            for folder in (ROLESETS, STATIC)
        ]

    def paths(self) -> Sequence[PathSpec]:
        token = OperationSpec(
            self.impersonated_token, "Generate an access token.", writes=True, serialize=False, presentation=UNCONFIRMED
        )
        paths = (
            PathSpec(
                "config",
                {
                    Operation.READ: OperationSpec(self.read_config, "Read the configuration, without the key."),
                    Operation.UPDATE: OperationSpec(
                        self.write_config,
                        "Create or update the configuration. Omitted parameters keep their values.",
                        _CONFIG,
                    ),
                },
                "The credentials that the engine uses to call Google Cloud.",
                null_clears=True,
            ),
            PathSpec(
                "config/rotate-root",
                {
                    Operation.UPDATE: OperationSpec(
                        self.rotate_root, "Rotate the engine's key. The new key is never returned."
                    )
                },
                "Rotates the engine's own service account key.",
            ),
            *(path for accounts in self._accounts for path in accounts.paths()),
            *_IMPERSONATED_ACCOUNTS.record_paths(
                OperationSpec(self.write_impersonated, "Create or update the impersonated account.", _IMPERSONATED),
                "A service account that the engine impersonates.",
                several="The names of the impersonated accounts.",
                deletion="Delete the entry, but not the service account.",
            ),
            _IMPERSONATED_ACCOUNTS.list_path(f"{IMPERSONATED}s", "The names of the impersonated accounts."),
            PathSpec(
                f"{IMPERSONATED}/{{name}}/token",
                {Operation.READ: token, Operation.UPDATE: token},
                "Generates access tokens for an impersonated account.",
                captures=_IMPERSONATED_ACCOUNTS.captures,
            ),
        )
        return with_effects(paths, _EFFECTS)

    # --- configuration

    async def read_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the configuration, without the private key."""
        complete, pending = await find(view, CONFIG, Config), await find(view, PENDING_CONFIG, PendingConfig)
        config = complete or pending
        if config is None:
            raise NotFound("the engine is not configured")
        data = {**NO_SCHEDULED_ROTATION, **NO_WORKLOAD_IDENTITY, **response(config)}
        if complete is not None and not ctx.vault_api:
            data["service_account_email"] = config.service_account_email or complete.credentials.client_email
        return Response(data=data)

    async def write_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update the configuration. Omitted parameters keep their values."""
        sent = {key: value for key, value in ctx.data.items() if value is not None}
        before = await find(view, CONFIG, Config)
        if text := sent.pop("credentials", ""):
            sent |= {"credentials": read_credentials(text, "credentials"), "previous": None}
            if not await ctx.compute(is_rsa_key, sent["credentials"].private_key):
                raise InvalidArgument(
                    "credentials contains no RSA key: send the unmodified JSON key file", field="credentials"
                )
        if before is None:
            pending = await find(view, PENDING_CONFIG, PendingConfig) or PendingConfig()
            sent = msgspec.structs.asdict(pending) | sent
            if "credentials" not in sent:
                check_url(sent["endpoint"].replace("{service}", "iam"), "endpoint")
                save(view, PENDING_CONFIG, PendingConfig(**sent))
                if not ctx.vault_mode or sent["endpoint"] != ENDPOINT:
                    return Response(warnings=(_NO_CREDENTIALS,))
                return Response(warnings=() if await cloud_identity.is_allowed(view) else (cloud_identity.NOT_ALLOWED,))
            view.delete(PENDING_CONFIG)
        after = Config(**sent) if before is None else msgspec.structs.replace(before, **sent)
        check_url(after.endpoint.replace("{service}", "iam"), "endpoint")
        check_url(after.credentials.token_uri, "credentials")
        save(view, CONFIG, after)
        return Response()

    async def rotate_root(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the engine's own key, and schedule the old key for deletion after the new key has propagated."""
        config, now = await load_config(view), ctx.now.timestamp()
        auth, private_key = config.api_context(ctx.now), await ctx.generate(self._new_key)
        email = config.credentials.client_email
        intent, before = ctx.random_bytes(12).hex(), ctx.random_bytes(12).hex()
        await schedule_deletion(
            view,
            intent,
            PendingDeletion(
                email=email,
                key=fingerprint(private_key),
                search_until=now + CONSISTENT_AFTER_S,
                writing_until=now + LATE_S,
            ),
            now + LATE_S,
        )
        source = KeySource(self._google, auth)
        key = AccountKey()

        async def do(context: SideEffectContext) -> None:
            nonlocal key
            key = await self._threads(source.add, email, private_key, ctx.now + _ROOT_KEY_LIFETIME, context.until)

        async def record(view: StorageView) -> None:
            old, stored = config.credentials, await find(view, CONFIG, Config)
            if stored is None or stored.credentials != old:
                raise FailedPrecondition("the credentials were changed during the rotation, and that change was kept")
            changed = msgspec.structs.replace(old, private_key=key.private_key, private_key_id=key.id)
            save(
                view,
                CONFIG,
                msgspec.structs.replace(stored, credentials=changed, previous=old, propagated_at=now + PROPAGATION_S),
            )
            await OBLIGATIONS.cancel(view, intent)
            await schedule_deletion(
                view,
                before,
                PendingDeletion(email=email, key=fingerprint(old.private_key), search_until=now + CONSISTENT_AFTER_S),
                now + 2 * PROPAGATION_S,
            )

        async def discard_intent(view: StorageView) -> None:
            await OBLIGATIONS.cancel(view, intent)

        return Response(act=SideEffect(do=do, record=record, forget=discard_intent))

    # --- impersonated accounts

    async def write_impersonated(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update an impersonated account. Omitted parameters keep their values."""
        sent = {key: value for key, value in ctx.data.items() if value}
        before = await _IMPERSONATED_ACCOUNTS.find(ctx, view)
        email = before.service_account_email if before else sent.get("service_account_email")
        if not email or sent.get("service_account_email", email) != email:
            raise InvalidArgument(
                "service_account_email is required at creation and cannot be changed", field="service_account_email"
            )
        if before is None:
            before = Impersonated(service_account_email=email)
        _IMPERSONATED_ACCOUNTS.save(ctx, view, msgspec.structs.replace(before, **sent))
        return Response()

    async def impersonated_token(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate an access token for an impersonated account."""
        return await self._secrets.impersonated(ctx, view, await _IMPERSONATED_ACCOUNTS.load(ctx, view))

    # --- revocation and cleanup

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:
        """Return the private data of an imported service account key's lease."""
        return await import_key(lease, view)

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Check the account of the lease's key again, and apply the configured TTLs."""
        return await self._secrets.renew(context, view)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the lease's service account key."""
        await self._secrets.revoke(context, view)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Perform the next scheduled deletion that is due."""
        steps = dict.fromkeys((obligations.FOLDER, DOOMED), self.removals.run_step)
        return await do_first_due(context, view, steps) or await review_due(context, view, {})

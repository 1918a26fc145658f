"""Rolesets (service accounts that the engine creates) and static accounts (existing service accounts).

Each new resource is scheduled for deletion before it is created, and the deletion is cancelled when its record is
stored. An interrupted operation therefore leaves no orphaned resources.
"""

import hashlib
import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import (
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
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers.import_paths import import_path
from holdfast.core.plugin.presentation import UNCONFIRMED, Format
from holdfast.core.plugin.side_effects import (
    LATE_S,
    SteppedSideEffect,
    Threads,
)
from holdfast.engines.gcp import bindings, prior_grants
from holdfast.engines.gcp.cleanup import Cleanup
from holdfast.engines.gcp.client import DEFAULT_SCOPES, GoogleClient
from holdfast.engines.gcp.credential_issuer import KEY_PARAMETERS, CredentialIssuer
from holdfast.engines.gcp.key_creation import KeySource
from holdfast.engines.gcp.keys import email_of, fingerprint, is_rsa_key, project_of
from holdfast.engines.gcp.obligations import (
    OBLIGATIONS,
    schedule_deletion,
)
from holdfast.engines.gcp.provisioning import PolicyLocks, Provisioning
from holdfast.engines.gcp.records import (
    CONSISTENT_AFTER_S,
    KEY,
    ROLESETS,
    STATIC,
    TOKEN,
    Account,
    PendingDeletion,
    load_config_for_issuing,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unimplemented

_COMMON: Mapping[str, Field] = {
    "secret_type": Text("The type of secret: access_token or service_account_key.", choices=(TOKEN, KEY), default=None),
    "bindings": bindings.BindingsText("The IAM roles of the service account, by resource.", default=None),
    "token_scopes": Texts(
        "The OAuth scopes of access tokens. Defaults to cloud-platform.", default=None, if_empty=IfEmpty.NOTHING
    ),
}
_PARAMETERS: Mapping[str, Mapping[str, Field]] = {
    ROLESETS: {"project": Text("The project in which the service account is created.", default=None), **_COMMON},
    STATIC: {"service_account_email": Text("The email address of the service account.", default=None), **_COMMON},
}
_IMPORT_PARAMETERS: Mapping[str, Field] = {
    **_COMMON,
    "email": Text("The email address of the service account.", required=True),
    "project": Text("The project of a roleset's service account."),
    "private_key": Text(
        "The key that requests access tokens, in PEM.", bytes_max=16 * 1024, secret=True, value_format=Format.MULTILINE
    ),
    "private_key_id": Text("The id of that key."),
}
_HELP = {
    ROLESETS: "A roleset: a service account that the engine creates.",
    STATIC: "A static account: an existing service account.",
}


class Accounts(Folder[Account]):
    """Handles the accounts in `folder` (ROLESETS or STATIC). `new_key` generates a private key."""

    def __init__(
        self,
        folder: str,
        google: GoogleClient,
        threads: Threads,
        secrets: CredentialIssuer,
        new_key: Callable[[], str],
        *,
        cleanup: Cleanup,
        locks: PolicyLocks,
    ) -> None:
        super().__init__(folder, Account, "account", "The name of the roleset or static account.")
        self._google = google
        self._threads = threads
        self._secrets = secrets
        self._new_key = new_key
        self._cleanup = cleanup
        self._locks = locks

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for this kind of account."""
        folder = self.path
        rotations = {
            "rotate-key": (
                OperationSpec(self.rotate_key, "Rotate the service account key that generates access tokens."),
                "Rotates the key that is used to generate access tokens.",
            )
        }
        legacy_paths = []
        if folder == ROLESETS:
            rotations["rotate"] = (
                OperationSpec(self.rotate, "Replace the service account."),
                "Replaces the roleset's service account with a new one.",
            )
            legacy_paths = [self._token("token/{name}"), self._key("key/{name}")]
        return (
            *self.record_paths(
                OperationSpec(
                    self.write,
                    "Create or update the roleset or static account. Omitted parameters keep their values.",
                    _PARAMETERS[folder],
                ),
                _HELP[folder],
                several="The names of the configured accounts.",
                deletion="Delete the roleset or static account, and the Google Cloud resources created for it.",
            ),
            self.list_path(f"{folder}s", "The names of the configured accounts."),
            *(
                PathSpec(
                    f"{folder}/{{name}}/{path}", {Operation.UPDATE: operation}, description, captures=self.captures
                )
                for path, (operation, description) in rotations.items()
            ),
            self._token(f"{folder}/{{name}}/token"),
            self._key(f"{folder}/{{name}}/key"),
            *legacy_paths,
            import_path(f"{folder}/{{name}}", self.import_account, "Import an account.", _IMPORT_PARAMETERS),
        )

    def _token(self, path: str) -> PathSpec:
        operation = OperationSpec(
            self.token,
            "Generate an OAuth access token for the service account.",
            writes=True,
            serialize=False,
            presentation=UNCONFIRMED,
        )
        return PathSpec(
            path,
            {Operation.READ: operation, Operation.UPDATE: operation},
            "Generates access tokens.",
            captures=self.captures,
        )

    def _key(self, path: str) -> PathSpec:
        operation = OperationSpec(
            self.key,
            "Generate a leased key for the service account.",
            KEY_PARAMETERS,
            writes=True,
            serialize=False,
            presentation=UNCONFIRMED,
        )
        return PathSpec(
            path,
            {Operation.READ: operation, Operation.UPDATE: operation},
            "Generates service account keys.",
            captures=self.captures,
        )

    def to_response(self, name: str, record: Account) -> dict[str, Any]:  # noqa: ARG002
        """Describe an account in Vault's format, without its private key."""
        project = record.project or project_of(record.email)
        return {
            "service_account_email": record.email,
            "secret_type": record.secret_type,
            "bindings": bindings.read(record.bindings),
            "token_scopes": list(record.token_scopes) if record.secret_type == TOKEN else [],
            "project": project,
            "service_account_project": project,
        }

    async def load(self, ctx: HandlerContext, view: StorageView) -> Account:
        """Return the account that the request depends on. Vault treats a write to a missing one as a creation."""
        creates = ctx.operation is not Operation.READ and (self.path == ROLESETS or ctx.path.endswith("/rotate-key"))
        if ctx.vault_api and creates and await self.find(ctx, view) is None:
            raise Unimplemented(f"the account does not exist: create it at {self.path}/<name>")
        return await super().load(ctx, view)

    async def token(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate an access token."""
        return await self._secrets.token(ctx, view, await self.load(ctx, view))

    async def key(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate a service account key."""
        return await self._secrets.key(ctx, view, await self.load(ctx, view))

    # --- create, update and delete

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update an account. Changing a roleset's bindings replaces its service account."""
        parameters = {key: value for key, value in ctx.data.items() if value is not None}
        email = parameters.pop("service_account_email", "")
        before = await self.find(ctx, view)
        if before is None:
            required = "project" if self.path == ROLESETS else "service_account_email"
            if not (parameters.get("project") or email):
                raise InvalidArgument(f"{required} is missing", field=required)
            if self.path == ROLESETS and not parameters.get("bindings"):
                raise InvalidArgument(
                    "bindings is missing: the service account would have no permissions", field="bindings"
                )
            after = Account(email=email, **{"token_scopes": DEFAULT_SCOPES, **parameters})
            return await self._build_account(ctx, view, None, after)
        for name, value in (("email", email), *((name, parameters.get(name)) for name in ("project", "secret_type"))):
            if value and value != getattr(before, name):
                raise InvalidArgument(f"{name} cannot be changed: create another account", field=name)
        after = msgspec.structs.replace(before, **parameters)
        if after.bindings == before.bindings:
            self.save(ctx, view, after)
            return Response()
        return await self._build_account(ctx, view, before, after)

    async def import_account(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Store an account from a Vault snapshot, whose service account, bindings and key already exist."""
        account = Account(**{key: value for key, value in ctx.data.items() if value is not None})
        needs_key = account.secret_type == TOKEN or bool(account.private_key)
        if needs_key and not await ctx.compute(is_rsa_key, account.private_key):
            raise InvalidArgument("private_key must be an RSA key in PEM", field="private_key")
        self.save(ctx, view, account)
        return Response()

    async def rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Replace a roleset's service account."""
        account = await self.load(ctx, view)
        return await self._build_account(ctx, view, account, account)

    async def rotate_key(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the key that is used to request access tokens."""
        account = await self.load(ctx, view)
        if account.secret_type != TOKEN:
            raise FailedPrecondition("this account has no key to rotate: its secret_type is service_account_key")
        return await self._build_account(ctx, view, account, account, key_only=True)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete an account's record, and schedule the deletion of the resources created for it."""
        account = await self.find(ctx, view)
        response = await super().delete(ctx, view)
        if account is None:
            return response
        name = ctx.random_bytes(12).hex()
        deletion = await prior_grants.exclude(view, self._deletion(ctx, account, key_only=False))
        await schedule_deletion(view, name, deletion, ctx.now.timestamp())
        if self.path == STATIC and deletion.key:
            with suppress(FailedPrecondition, BadRecord):  # the deletion stays queued until there are credentials
                api_context = (await load_config_for_issuing(view, vault_mode=ctx.vault_mode)).api_context(ctx.now)
                return Response(act=self._cleanup.delete_key_early(api_context, name, deletion))
        return response

    def _deletion(self, ctx: HandlerContext, account: Account, *, key_only: bool) -> PendingDeletion:
        """Return the Google Cloud resources to delete for an account; with `key_only`, just its key.

        The result may include IAM bindings that are still in use. Those are excluded later, before any role is revoked.
        """
        return PendingDeletion(
            email=account.email,
            key=fingerprint(account.private_key) if account.private_key else "",
            key_id=account.private_key_id,
            bindings="" if key_only else account.bindings,
            whole=self.path == ROLESETS and not key_only,
            search_until=ctx.now.timestamp() + CONSISTENT_AFTER_S,
        )

    async def _build_account(
        self, ctx: HandlerContext, view: StorageView, before: Account | None, after: Account, *, key_only: bool = False
    ) -> Response:
        """Create an account's resources, store its record, and schedule the deletion of the resources that they
        replace.

        With `key_only`, only the key is replaced. If a roleset's write runs out of time, its service account is
        retained for CONSISTENT_AFTER_S, and the same request continues with it.
        """
        auth, now = (
            (await load_config_for_issuing(view, vault_mode=ctx.vault_mode)).api_context(ctx.now),
            ctx.now.timestamp(),
        )
        needs_account, unfinished = self.path == ROLESETS and not key_only, _unfinished_name(ctx, after)
        resumed = await _resume(view, unfinished, now) if needs_account else ""
        account_id = _account_id(ctx) if needs_account and not resumed else ""
        if needs_account:
            after = msgspec.structs.replace(after, email=resumed or email_of(account_id, after.project))
        if after.secret_type == TOKEN:
            after = msgspec.structs.replace(after, private_key=await ctx.generate(self._new_key), private_key_id="")
        intent = ctx.random_bytes(12).hex()
        deletion = _without(self._deletion(ctx, after, key_only=key_only), before)
        granted = "" if key_only else after.bindings
        checked = await self._possibly_prior(view, after.email, granted)
        progress = Provisioning(
            source=KeySource(self._google, auth),
            threads=self._threads,
            locks=self._locks,
            account=after,
            is_new=needs_account,
            account_id=account_id,
            unchecked=bindings.read(checked),
            ungranted=bindings.read(granted),
        )

        async def store_intent(view: StorageView, moment: datetime) -> None:
            renewed = msgspec.structs.replace(
                deletion,
                writing_until=moment.timestamp() + LATE_S,
                search_until=moment.timestamp() + CONSISTENT_AFTER_S,
            )
            if progress.unchecked:  # nothing is granted yet
                renewed = msgspec.structs.replace(renewed, bindings="")
            elif checked and not progress.has_changed:
                await OBLIGATIONS.cancel(view, intent)
                await prior_grants.update(view, after.email, checked=checked, found=bindings.to_text(progress.prior))
            await schedule_deletion(view, intent, await prior_grants.exclude(view, renewed), renewed.writing_until)

        async def record(view: StorageView) -> None:
            if await self.find(ctx, view) != before:
                raise FailedPrecondition("the account was changed concurrently: read it, then retry")
            await OBLIGATIONS.cancel(view, intent)
            self.save(ctx, view, progress.account)
            if before is not None:
                replaced = _without(self._deletion(ctx, before, key_only=key_only), after)
                await schedule_deletion(
                    view, ctx.random_bytes(12).hex(), await prior_grants.exclude(view, replaced), now
                )

        async def discard_intent(view: StorageView) -> None:
            if progress.has_changed or resumed:
                if not needs_account or await OBLIGATIONS.load(view, unfinished) is not None:
                    return  # only one new account is retained, and the intent removes anything else
                retained = msgspec.structs.replace(deletion, writing_until=now + CONSISTENT_AFTER_S)
                await schedule_deletion(view, unfinished, retained, retained.writing_until)
            await OBLIGATIONS.cancel(view, intent)

        await store_intent(view, ctx.now)
        return Response(
            act=SteppedSideEffect(do=progress.run_step, checkpoint=store_intent, record=record, forget=discard_intent)
        )

    async def _possibly_prior(self, view: StorageView, email: str, granted: str) -> str:
        """Return the bindings of a write that someone else may have granted already."""
        if self.path == ROLESETS or not granted:
            return ""
        return bindings.subtract(granted, await prior_grants.find_managed(view, email))


def _without(deletion: PendingDeletion, remaining: Account | None) -> PendingDeletion:
    """Return a scheduled deletion minus the IAM bindings that the remaining account record still needs.

    This applies only if that record has the same service account.
    """
    if remaining is None or remaining.email != deletion.email:
        return deletion
    return msgspec.structs.replace(deletion, bindings=bindings.subtract(deletion.bindings, remaining.bindings))


def _unfinished_name(ctx: HandlerContext, account: Account) -> str:
    """Return the name of the scheduled deletion that holds a half-created service account for this request's retry."""
    request = json.dumps([ctx.fields["name"], account.project, account.bindings])
    return f"unfinished-{hashlib.sha256(request.encode()).hexdigest()}"


async def _resume(view: StorageView, name: str, now: float) -> str:
    """Reuse the service account that an unfinished earlier attempt created. Return its email address, or ""."""
    obligation = await OBLIGATIONS.load(view, name)
    if obligation is None or obligation.writing_until < now + LATE_S:
        return ""
    await OBLIGATIONS.cancel(view, name)
    return obligation.account


def _account_id(ctx: HandlerContext) -> str:
    """Generate a service account id: 6 to 30 lowercase letters, digits and hyphens, starting with a letter."""
    name = re.sub("[^a-z0-9]+", "-", ctx.fields["name"].lower()).strip("-")[:12].strip("-")
    return f"vault{name}-{ctx.random_bytes(6).hex()}"

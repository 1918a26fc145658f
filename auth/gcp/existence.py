"""Checks that the instance or service account of a login or renewal still exists.

A mount needs no access to Google's API unless a role's bindings do. It therefore skips a lookup for which it lacks the
credentials or the permission, but only until that lookup has succeeded once. Permissions are granted by project, so a
success in one project does not make the lookup mandatory in another.

looked-up/<kind>              an empty record: a lookup of an instance, or of a service account, has succeeded
looked-up-in/<kind>/<scope>   the same for a project, or for an account, whose JWT need not name its project
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from urllib.parse import quote

from holdfast.auth.common import observations
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.gcp import instances
from holdfast.auth.gcp.configuration import Config, shared_access_token
from holdfast.common.path_threads import run_for_path
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.proto.errors import NotAttempted, Rejected, Unreachable

ACCOUNT_ID = ":account_id"
"""The key under which a login stores the account's unique ID (in `Login.known`), since an address can be reused."""

_UNIDENTIFIED = "an imported token's metadata does not identify its holder, who must log in again"


def has_unique_id(metadata: Mapping[str, str]) -> bool:
    """Return whether a login recorded its account's ID. A lookup by address could find a later account instead."""
    return (metadata.get(ACCOUNT_ID) or metadata.get("service_account_id", "")).isdecimal()


class _CannotLookUp(Exception):
    """The mount lacks what a lookup needs. error: the request's error if the lookup may not be skipped."""

    def __init__(self, error: Exception) -> None:
        super().__init__(str(error))
        self.error = error


class _LacksPermission(_CannotLookUp):
    """Google denies this lookup, but may allow those in other projects."""


class Lookups:
    """The lookups of one login or renewal. They raise LoginRejected and Unavailable.

    metadata: that of the login. A lookup `is_required` if the role's bindings depend on it, and is then never skipped.
    """

    def __init__(self, ctx: HandlerContext, view: StorageView, config: Config, metadata: Mapping[str, str]) -> None:
        self._ctx = ctx
        self._view = view
        self._config = config
        self._metadata = metadata
        self.has_found = False
        """Whether a lookup has confirmed that the holder exists."""

    async def check_instance(self, labels: Sequence[str], groups: Sequence[str], *, is_required: bool) -> None:
        """Check that the instance exists, has all the labels, and is in one of the groups if there are any."""
        names = ("project_id", "zone", "instance_name", "instance_id")
        instance = instances.InstanceRef(*(self._metadata.get(name, "") for name in names))

        async def look_up() -> None:
            if not all(instance):
                raise _CannotLookUp(LoginRejected(_UNIDENTIFIED))
            token = await self._access_token(instances.COMPUTE_SCOPE)
            url = self._config.endpoint("compute")
            try:
                with in_lane(instance.zone):  # zones fail independently
                    await self._ctx.compute(instances.check, url, token, instance, labels, groups)
            except instances.Forbidden as error:
                raise _LacksPermission(Rejected(str(error))) from None

        await self._run("instance", instance.project, look_up, is_required=is_required)

    async def check_account(self, *, is_required: bool) -> instances.ServiceAccount | None:
        """Check that the service account exists, and return it. Returns None if the lookup is skipped."""
        email = self._metadata.get("service_account_email", "")
        name = self._metadata.get(ACCOUNT_ID) or self._metadata.get("service_account_id") or email
        project = instances.owner_of(email)

        async def look_up() -> instances.ServiceAccount:
            if not name:
                raise _CannotLookUp(LoginRejected(_UNIDENTIFIED))
            token = await self._access_token(instances.CLOUD_SCOPE)
            url = self._config.endpoint("iam")
            try:
                with in_lane("iam"):
                    account: instances.ServiceAccount = await self._ctx.compute(
                        instances.read_account, url, token, name, project
                    )
            except instances.Forbidden as error:  # which can also mean that the account was deleted
                raise _LacksPermission(LoginRejected(str(error))) from None
            await self._note_success("account", (account.project, account.unique_id, instances.owner_of(account.email)))
            return account

        return await self._run("account", project or name, look_up, is_required=is_required)

    async def _run[T](
        self, kind: str, scope: str, look_up: Callable[[], Awaitable[T]], *, is_required: bool
    ) -> T | None:
        without_access = Fallback("config", f"logins and renewals do not check that the {kind} still exists")
        without_permission = Fallback("config", f"{without_access.effect} ({scope})")
        try:
            result = await look_up()
        except _CannotLookUp as obstacle:
            is_scoped = isinstance(obstacle, _LacksPermission)
            path = _marker_path(kind, scope if is_scoped else "")
            if is_required or await observations.get(self._view, path) is not None:
                raise obstacle.error from None
            (without_permission if is_scoped else without_access).report_use(str(obstacle))
            return None
        self.has_found = True
        without_access.report_end()
        without_permission.report_end()
        await self._note_success(kind, ("", scope))
        return result

    async def _note_success(self, kind: str, scopes: Sequence[str]) -> None:
        for scope in dict.fromkeys(scopes):
            await observations.put(self._view, _marker_path(kind, scope), b"")

    async def _access_token(self, scope: str) -> str:
        try:
            return await shared_access_token(self._ctx, self._view, self._config, scope)
        except (LoginRejected, NotAttempted, Rejected) as error:
            raise _CannotLookUp(error) from None
        except Unreachable as error:
            if self._config.credentials is None and not await _has_credentials_file():
                raise _CannotLookUp(error) from None  # a node outside Google Cloud has no metadata service
            raise


async def _has_credentials_file() -> bool:
    return await run_for_path("Google credentials file", node_identity.google_credentials_file) is not None


def _marker_path(kind: str, scope: str) -> str:
    return f"looked-up-in/{kind}/{quote(scope, safe='@')}" if scope else f"looked-up/{kind}"

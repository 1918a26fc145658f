"""Checks that the instance or service account of a login or renewal still exists.

A mount needs no access to Google's API unless a role's bindings do. It therefore skips a lookup for which it lacks the
credentials or the permission, but only until that lookup has succeeded once.

looked-up/<kind>   an empty record: a lookup of an instance, or of a service account, has succeeded
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence

from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.gcp import instances
from holdfast.auth.gcp.configuration import Config, shared_access_token
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.proto.errors import NotAttempted, Rejected, Unreachable

_UNIDENTIFIED = "an imported token's metadata does not identify its holder, who must log in again"


class _CannotLookUp(Exception):
    """The mount lacks what a lookup needs. error: the request's error if the lookup may not be skipped."""

    def __init__(self, error: Exception) -> None:
        super().__init__(str(error))
        self.error = error


class Lookups:
    """The lookups of one login or renewal. They raise LoginRejected and Unavailable.

    metadata: that of the login. A lookup `is_required` if the role's bindings depend on it, and is then never skipped.
    """

    def __init__(self, ctx: HandlerContext, view: StorageView, config: Config, metadata: Mapping[str, str]) -> None:
        self._ctx = ctx
        self._view = view
        self._config = config
        self._metadata = metadata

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
                raise _CannotLookUp(Rejected(str(error))) from None

        await self._run("instance", look_up, is_required=is_required)

    async def check_account(self, *, is_required: bool) -> None:
        """Check that the service account exists."""
        email = self._metadata.get("service_account_email", "")
        account = self._metadata.get("service_account_id") or email

        async def look_up() -> None:
            if not account:
                raise _CannotLookUp(LoginRejected(_UNIDENTIFIED))
            token = await self._access_token(instances.CLOUD_SCOPE)
            try:
                with in_lane("iam"):
                    await self._ctx.compute(
                        instances.check_account, self._config.endpoint("iam"), token, account, email
                    )
            except instances.Forbidden as error:  # which can also mean that the account was deleted
                raise _CannotLookUp(LoginRejected(str(error))) from None

        await self._run("account", look_up, is_required=is_required)

    async def _run(self, kind: str, look_up: Callable[[], Awaitable[None]], *, is_required: bool) -> None:
        path = f"looked-up/{kind}"
        has_succeeded = await self._view.get(path) is not None
        fallback = Fallback("config", f"logins and renewals do not check that the {kind} still exists")
        try:
            await look_up()
        except _CannotLookUp as obstacle:
            if is_required or has_succeeded:
                raise obstacle.error from None
            fallback.report_use(str(obstacle))
            return
        fallback.report_end()
        if not has_succeeded:
            self._view.put(path, b"")

    async def _access_token(self, scope: str) -> str:
        try:
            return await shared_access_token(self._ctx, self._view, self._config, scope)
        except (LoginRejected, NotAttempted, Rejected) as error:
            raise _CannotLookUp(error) from None
        except Unreachable as error:
            if self._config.credentials is None and node_identity.google_credentials_file() is None:
                raise _CannotLookUp(error) from None  # a node outside Google Cloud has no metadata service
            raise

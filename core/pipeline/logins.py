"""The login stage of a write: serializes the attempts for one name, and locks a name out after repeated failures."""

from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass

from holdfast.core.logins import lockout
from holdfast.core.logins.lockout import FailedLogins
from holdfast.core.mounts.table import LockoutConfig
from holdfast.core.pipeline.call import Admitted, Call, CallKind
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.pipeline.idempotency import fingerprint
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.storage.transaction import Transaction

_STATIC_CREDENTIALS = ("userpass", "approle")
"""The methods at which repeating a guess gains nothing. Behind the others, a password may include a one-time code."""

_RECOUNT_S = 3600
"""How often equal unattended logins count."""


@dataclass(slots=True, repr=False)
class LoginAttempt:
    """A login whose failures count toward a lockout."""

    name: tuple[str, str]
    """The mount accessor and the username."""
    config: LockoutConfig
    prefix: str
    """Where the lockouts of its namespace are stored."""
    method: str
    rejected: bool = False
    """The handler rejected the credentials in the latest evaluation."""


def has_user_lockout(admitted: Admitted) -> bool:
    """Return whether a login is serialized or counted by name, which only the leader can do exactly."""
    spec = admitted.route.spec
    mount = admitted.route.mount
    if mount is None or spec.alias is not None:
        return mount is not None
    config = mount.config.user_lockout
    return spec.optional_lockout is not None and config is not None and not config.disabled


class Logins:
    """The locks of unauthenticated requests, which are separate from those of writes, and the failure counts."""

    def __init__(self, committer: Committer) -> None:
        self._committer = committer
        self._runtime = committer.runtime
        self.failures = FailedLogins()
        requests_max = committer.limits.unshared_max + committer.limits.slots
        self._locks = KeyedLocks(waiters_max=requests_max, total_max=requests_max)

    async def begin(
        self, admitted: Admitted, lock_key: str
    ) -> tuple[LoginAttempt | None, AbstractAsyncContextManager[None] | None]:
        """Return a request's attempt, if its failure counts, and the lock that it holds instead of an object lock."""
        route = admitted.route
        context = admitted.context
        attempt = None
        spec = route.spec
        mount = route.mount
        if mount is not None and has_user_lockout(admitted):
            config = mount.config.user_lockout or lockout.DEFAULTS
            name = ""
            prefix = lockout.lockout_prefix(context.scope)
            if spec.canonical_alias is not None:  # all names of one account share a count
                txn = admitted.target.txn
                name = await self._committer.checked(txn, spec.canonical_alias(context, view_of(txn, route)))
            if spec.alias is not None:
                name = name or spec.alias(context)
                if name and spec.lockout and not config.disabled:
                    attempt = LoginAttempt((mount.accessor, name), config, prefix, mount.type)
                return attempt, self._hold(mount.accessor, name)
            assert spec.optional_lockout is not None, "checked by has_user_lockout()"
            attempt = LoginAttempt((mount.accessor, spec.optional_lockout(context)), config, prefix, mount.type)
        is_nameless = admitted.is_public and admitted.target.call.kind is not CallKind.INTERNAL
        return attempt, self._hold(route.view_prefix, lock_key) if is_nameless else None

    def _hold(self, mount: str, name: str) -> AbstractAsyncContextManager[None]:
        """Serialize the attempts for one name, so that parallel guesses count like sequential ones."""
        return self._locks.hold(f"{mount}/{name}") if name else nullcontext()

    async def check(self, txn: Transaction, attempt: LoginAttempt) -> None:
        """Raise PermissionDenied if the name is locked out."""
        await lockout.check(txn.view(attempt.prefix), *attempt.name, self._runtime.now(), self.failures, attempt.config)
        attempt.rejected = False

    def count(self, call: Call, attempt: LoginAttempt) -> None:
        """Count a failed login however its request ended. Otherwise a client could guess without limit by choosing a
        deadline that passes between the rejection and the response.

        The replicas and restarts of a program make one guess, however often they send it.
        """
        if attempt.rejected:
            request = call.request
            now_s = self._runtime.now().timestamp()
            if request.is_unattended and attempt.method in _STATIC_CREDENTIALS and not request.mfa:
                guess = fingerprint(request) + int(now_s // _RECOUNT_S).to_bytes(8)
            else:
                guess = call.guess()
            self.failures.failed(*attempt.name, now_s, guess, attempt.config)
        elif call.committed:
            self.failures.clear(*attempt.name)

    async def lock_out(self, call: Call, attempt: LoginAttempt) -> None:
        """Store a lockout after too many failures. If that fails, it applies on this node and is stored next time."""
        name = attempt.name
        now = self._runtime.now()
        if not self.failures.reached(*name, now.timestamp(), attempt.config):
            return

        async def lock(txn: Transaction) -> None:
            lockout.record(txn.view(attempt.prefix), *name, now, attempt.config)

        await self._committer.commit_change(call, lock)
        self.failures.clear(*name)

"""Guards the commands that let a primary's data replace this cluster's: `secondary/enable` and `update-primary`."""

from collections.abc import Awaitable, Callable
from functools import partial

from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.snapshot.safety_copies import SafetyCopies, holds_data, holds_secrets
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unavailable
from holdfast.server.replication.enrolment import Enrolment
from holdfast.server.replication.secondary_token import SecondaryToken
from holdfast.storage.barrier import Barrier

type _Enrol = Callable[..., Awaitable[tuple[ReplicationState, tuple[str, ...]]]]

_DISABLE_FIRST = {
    Mode.DR: "run `holdfast operator replication disable` here with an operation token, then use a token of the"
    " primary to ",
    Mode.PERFORMANCE: "run `holdfast operator replication disable` here, then ",
}


class Follower:
    """Asks for confirmation and saves a safety copy before it redeems a secondary token.

    barrier: returns the barrier or raises Sealed.
    """

    def __init__(
        self, replication: Replication, enrolment: Enrolment, copies: SafetyCopies, barrier: Callable[[], Barrier]
    ) -> None:
        self._replication = replication
        self._enrolment = enrolment
        self._copies = copies
        self._barrier = barrier

    async def follow(
        self,
        token: SecondaryToken,
        mode: Mode,
        *,
        address: str,
        confirm: str,
        skip_safety_copy: bool,
        inherits_devices: bool,
    ) -> tuple[ReplicationState, tuple[str, ...]]:
        """Become a secondary of the token's primary. Return the new replication state and the warnings.

        confirm: this cluster's name, if an unrelated primary may replace its secrets.
        inherits_devices: whether to enable the primary's audit devices first.
        """
        replication = self._replication
        following, bookmark = replication.state_tracker.following, replication.receiver.bookmark
        usable = following is None or bookmark is None or bookmark.usable  # not during a first copy
        if following is not None and usable and not replication.state_tracker.whole:
            await replication.transitions.detach_from_primary(mode)  # rolls back, so that the safety copy is consistent
        enrol = partial(self._enrolment.follow, token, mode, address, inherits_devices=inherits_devices)
        try:
            return await self._follow(enrol, mode, confirm, usable=usable, skip_safety_copy=skip_safety_copy)
        except FailedPrecondition, InvalidArgument, PermissionDenied, Unavailable:
            if following is not None:
                await replication.transitions.reattach(following)
            raise

    async def _follow(
        self, enrol: _Enrol, mode: Mode, confirm: str, *, usable: bool, skip_safety_copy: bool
    ) -> tuple[ReplicationState, tuple[str, ...]]:
        replication = self._replication
        following, confirmed = replication.state_tracker.following, confirm == replication.site().name
        if following is None and not confirmed:
            await self._check_no_secrets()  # before the token is used, and again when the data is replaced
            if not holds_data(replication.receiver.state, self._barrier()):
                return await enrol(check_data=self._check_no_secrets)
        required_epochs: tuple[str, ...] = ()
        check_data = self._check_no_secrets if usable and not confirmed else None  # one may arrive in the meantime
        if following is not None and check_data is not None and self._holds_secrets():
            required_epochs = tuple(epoch.id for epoch in following.epochs)
        async with self._copies.protect(skip=skip_safety_copy or not usable, pause_writes=following is None) as copy:
            replication_state, warnings = await enrol(required_epochs=required_epochs, check_data=check_data)
        return replication_state, warnings if copy is None else (copy.describe(_DISABLE_FIRST[mode]), *warnings)

    def _holds_secrets(self) -> bool:
        return holds_secrets(self._replication.receiver.state, self._barrier())

    async def _check_no_secrets(self) -> None:
        if self._holds_secrets():
            raise FailedPrecondition(
                "this cluster holds secrets, which the primary's data will replace: set confirm to the name of this"
                f" cluster, {self._replication.site().name!r}"
            )

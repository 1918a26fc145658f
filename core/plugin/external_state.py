"""Lets a plugin say which of its records describe an external system, so that a restore does not forget their changes.

A plugin declares `external_state`. Its leases survive a restore without that. See `core/recovery/restore/DESIGN.md`.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin.attention import Subject
from holdfast.core.plugin.internal.contract import HandlerContext, StorageView
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.records import save
from holdfast.core.plugin.side_effects import Deadline, SideEffect

type Adopt[R] = Callable[[HandlerContext, StorageView, str, R | None, R], Awaitable[None]]
"""Stores the password of a newer record. It takes the record's name, the stored record if any, and the newer one."""


@dataclass(frozen=True, kw_only=True)
class ServedPassword[R: Any]:
    """Lets the repair ensure that a password which clients read works."""

    fields: tuple[str, ...]
    """The fields that `adopt` takes from the newer record. They are reverted if its password is rejected."""
    log_in: Callable[[HandlerContext, StorageView, R, Deadline], Awaitable[None]]
    """Logs in once with a record's password. Raises LoginRejected, or another error if it cannot tell."""
    begin_rotation: Callable[[HandlerContext, StorageView, str], Awaitable[SideEffect]]
    """Stores a fresh pending password in the record with this name, and returns the side effect that sets it."""


@dataclass(frozen=True, kw_only=True)
class SeparatePassword[R: Any]:
    """Lets the repair recover a password that is stored outside its record. A `str` argument is the record's name."""

    complete: Callable[[StorageView, str, R, datetime], Awaitable[R]]
    """Returns the record with the passwords that may be in effect at that time."""
    list_candidates: Callable[[R], Sequence[int] | None]
    """Returns their numbers, the most likely one first, or None if the record was not completed."""
    adopt: Callable[[HandlerContext, StorageView, str, R, int], Awaitable[bool]]
    """Serves one of a newer record's passwords. Returns False instead if that or a later one is served."""
    log_in: Callable[[HandlerContext, StorageView, R, Deadline], Awaitable[None]]
    """Logs in once with the served password. Raises LoginRejected, or another error if it cannot tell."""
    start_rotation: Callable[[HandlerContext, StorageView, str], Awaitable[None]]
    """Starts a rotation in the background. It needs the served password."""


@dataclass(frozen=True, kw_only=True)
class RotatedRecords[R: Any]:
    """Records that hold the password or key of an external account."""

    path: str
    """The storage path of one record or, if it ends in "/", of a folder with records at any depth."""
    record_type: type[R]
    subject: Callable[[str, R], Subject]
    """Takes a record's name within the folder, or "" for a single record."""
    password: Callable[[R], str]
    """Returns a value that every rotation changes; empty if there is no password."""
    pending: Callable[[R], str] = lambda _record: ""
    """Returns the password of an unfinished rotation."""
    account: Callable[[R], str] = lambda _record: ""
    """Identifies the account. A password is never given to the record of another."""
    rotated_at: Callable[[R], float] = lambda _record: 0
    """Returns when the password was set, or 0 if that is not stored."""
    login_fields: Sequence[str] = ()
    """For a root credential with which leases are revoked: the fields that a rotation changes."""
    adopt: Adopt[R] | None = None
    verify: Callable[[R, Deadline], Awaitable[None]] | None = None
    """Logs in with a record. Raises NothingDone or a HoldfastError."""
    check_usable: Callable[[StorageView, R], Awaitable[None]] | None = None
    """Raises FailedPrecondition if the mount may not call `verify`. The password is then stored without a test."""
    rotate: Callable[[HandlerContext, StorageView, str, R], Awaitable[None]] | None = None
    """Schedules an immediate rotation, if that does not need the account's current password."""
    served: ServedPassword[R] | None = None
    """Instead of `verify` and `rotate`: a rejected or unknown password is rotated before the repair responds."""
    separate: SeparatePassword[R] | None = None
    """Instead of `adopt`, `verify`, `rotate` and `served`."""


@dataclass(frozen=True, kw_only=True)
class ExternalState:
    """What a restore must know about a plugin's storage."""

    rotated: Sequence[RotatedRecords[Any]] = ()
    find_server: Callable[[LeaseContext, StorageView], Awaitable[str | None]] | None = None
    """Identifies the server at which a view would revoke a lease; None if it has no such connection.

    Without it, any difference between two views counts as another server.
    """
    lease_folders: Sequence[str] = ()
    """The folders whose records the revocations in any cluster need."""
    lease_records: Callable[[Mapping[str, Any]], Sequence[str]] | None = None
    """Returns the paths that the revocation of one lease needs, given its private data."""


def with_fields[R: Any](stored: R | None, newer: R, *names: str) -> R:
    """Return the stored record with some fields of a newer one or, if there is none, the newer one."""
    if stored is None:
        return newer
    return msgspec.structs.replace(stored, **{name: getattr(newer, name) for name in names})


def adopt_fields(path: str, *names: str) -> Adopt[Any]:
    """Return an `adopt` that copies these fields. path: as in `RotatedRecords`."""

    async def adopt(_ctx: HandlerContext, view: StorageView, name: str, stored: Any, newer: Any) -> None:
        save(view, path + name, with_fields(stored, newer, *names))

    return adopt

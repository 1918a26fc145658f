"""Execution of rotations as periodic work on the leader, one or two steps at a time.

Each step's result is stored before the next step starts. Steps are idempotent, so they can be retried after a failure,
a crash, or a conflict with a concurrent write to the secret.
"""

import contextlib
import re
import urllib.parse
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

import msgspec
import structlog

from holdfast.common.clock import is_ahead
from holdfast.common.http import format_target
from holdfast.common.json_codec import encode
from holdfast.core.outbound.caller import in_lane
from holdfast.core.plugin import Operation, StorageView
from holdfast.core.plugin.helpers.credentials import intents
from holdfast.core.plugin.helpers.destination_turns import do_next_due
from holdfast.core.plugin.helpers.due_index import due_at, review_due
from holdfast.core.plugin.helpers.http_json import Server
from holdfast.core.plugin.helpers.json_data import VALUE, VALUE_BASE64
from holdfast.core.plugin.internal.replicas import read_without_retries
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import LATE_S, Deadline, LoginRejected, NothingDone, Threads
from holdfast.engines.kv import effects
from holdfast.engines.kv.attribution import ROTATION, with_actors
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.records import (
    decode_secret,
    prune,
    put_metadata,
    read_settings,
    version_data_key,
)
from holdfast.engines.kv.resource_policy import check_policy_for_everyone
from holdfast.engines.kv.rotation.databases import (
    QUOTING,
    Databases,
    is_same_account,
    log_in,
    next_username,
    set_password,
)
from holdfast.engines.kv.rotation.random_password import RULES, generate_password
from holdfast.engines.kv.rotation.rotators import DATABASES, HTTP, Rotator, find_rotator
from holdfast.engines.kv.rotation.state import (
    FOLDER,
    STEPS,
    Rotation,
    binary_value,
    due_immediately,
    save_rotation,
    start_fields,
)
from holdfast.engines.kv.rotation.transit_keys import check_current_key, digest_of
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import CURRENT, PENDING, PREVIOUS
from holdfast.engines.kv.timeline import is_superseded, last_made_current, with_move
from holdfast.engines.kv.transit_encryption import transit_decrypt, transit_encrypt
from holdfast.engines.kv.unversioned import decode_unversioned, is_unversioned
from holdfast.engines.kv.versions import Attributes
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, PermissionDenied

STEP_S = 8.0
"""The timeout of a database step, in seconds."""

PAUSE_S, PAUSE_S_MAX = 10, 600
"""The initial and maximum backoff after a failed step, in seconds."""

_REJECTED = (
    "a restore brought back a pending value that does not work, and may have been retired: cancel this"
    f" rotation, remove {PENDING} from its version, and start another"
)
_UNTESTED = (
    "a restore brought back a pending value, and an HTTP rotator's test may not log in: cancel this rotation, move"
    f" {CURRENT} to that version only if you can log in with it, remove {PENDING}, and start another"
)

_KIND = re.compile(r"[A-Za-z_][A-Za-z0-9_.]{0,63}")

log = structlog.stdlib.get_logger(__name__)
_threads = Threads()


BuildArn = Callable[[str, str], str]
"""Returns a secret's ARN in this cluster's region, given its path and its id."""


class Services(NamedTuple):
    """What the node provides to rotations."""

    databases: Databases | None
    build_arn: BuildArn | None


async def rotate_due(context: PeriodicContext, view: StorageView, services: Services) -> bool:
    """Advance the next due rotation. Return whether a rotation was due."""
    worked = await do_next_due(context, view, {FOLDER: partial(_advance, services)}, _find_rotator_name)
    return worked or await review_due(context, view, {FOLDER: _correct_times})


async def _correct_times(view: StorageView, secret_id: str, now: float) -> float:
    """Implement `due_index.Correct`. A last rotation in the future counts as now, so rotation windows hold."""
    rotation = await find(view, f"{FOLDER}/{secret_id}", Rotation)
    if rotation is None:
        return 0
    corrected = msgspec.structs.replace(rotation, since=min(rotation.since, now), rotated=min(rotation.rotated, now))
    due = now + PAUSE_S_MAX if rotation.version_id or rotation.tries else corrected.next(now)
    if not due or not is_ahead(rotation.due, due):
        return rotation.due
    save_rotation(view, secret_id, rotation, msgspec.structs.replace(corrected, due=due))
    return due


async def _find_rotator_name(view: StorageView, folder: str, secret_id: str) -> str:
    rotation = await find(view, f"{folder}/{secret_id}", Rotation)
    return "" if rotation is None else rotation.rotator


async def _advance(services: Services, context: PeriodicContext, view: StorageView, secret_id: str) -> None:
    now = context.now.timestamp()
    rotation = await find(view, f"{FOLDER}/{secret_id}", Rotation)
    if rotation is None or not rotation.due:
        return
    if rotation.due > now:  # the index entry was outdated, for example because the record was restored
        view.put(due_at(rotation.due, FOLDER, secret_id), b"")
        return
    if is_ahead(rotation.rotated, now):
        rotation = msgspec.structs.replace(rotation, rotated=now)
    try:
        after = await _RotationStep(context, view, services, secret_id, rotation).taken()
    except (HoldfastError, NothingDone) as error:
        if isinstance(error, Fatal):
            raise
        cause = error.error if isinstance(error, NothingDone) else error
        pause_s = _backoff_s(rotation)
        after = msgspec.structs.replace(rotation, tries=rotation.tries + 1, problem=cause.message, due=now + pause_s)
        step = STEPS[min(rotation.step, len(STEPS) - 1)]
        log.warning("rotation_failed", step=step, problem=cause.reason, tries=after.tries, again_s=pause_s)
    save_rotation(view, secret_id, rotation, after)


def _backoff_s(rotation: Rotation) -> int:
    return min(PAUSE_S_MAX, PAUSE_S << min(rotation.tries, 10))


class _RotationStep:
    """The next step of one secret's rotation, run in one transaction."""

    def __init__(
        self,
        context: PeriodicContext,
        view: StorageView,
        services: Services,
        secret_id: str,
        rotation: Rotation,
    ) -> None:
        self._context = context
        self._view = view
        self._databases = services.databases
        self._build_arn = services.build_arn
        self._secret_id = secret_id
        self._path = f"{FOLDER}/{secret_id}"
        self._rotation = rotation
        self._now = context.now.timestamp()

    async def taken(self) -> Rotation:
        """Run the step and return the rotation's new state.

        If the step raises, its writes are still committed, so it must not write before its last operation that can
        fail.
        """
        rotation = self._rotation
        if not rotation.version_id:
            return await self._begin()
        rotator = await find_rotator(self._view, rotation.rotator)
        if rotation.step == len(STEPS):
            return await self._confirmed()
        if await intents.is_restored(self._view, self._path):
            if (await self._secret()).number_of(rotation.version_id) is None:  # no value was generated yet
                await intents.mark_current(self._view, self._path)
                return self._at(rotation.step)
            if rotator.type == HTTP:
                return self._halted(_UNTESTED)
        if rotator.type == HTTP:
            return await self._call(rotator, rotation.step)
        if rotation.step == 0:
            return await self._created(rotator)
        return await self._finished(rotator)

    async def _call(self, rotator: Rotator, step: int) -> Rotation:
        if step == len(STEPS) - 1 and await self._was_current():
            return self._done()  # repeating the step would undo the later change
        with self._context.extend_timeout(rotator.timeout), in_lane(self._rotation.rotator):
            await _threads(_call_http_rotator, rotator, self._event(step), Deadline(rotator.timeout))
        after = self._at(step + 1)
        if after.step == len(STEPS):  # the last step has not succeeded until it is confirmed
            return msgspec.structs.replace(after, tries=self._rotation.tries, problem=self._rotation.problem)
        return after

    async def _was_current(self) -> bool:
        """Return whether the new version became current, and has since been replaced."""
        # The function is about to write the secret, which must not make this step conflict.
        secret = await read_without_retries(self._view, self._secret())
        number = secret.number_of(self._rotation.version_id)
        if number is None or number == secret.current:
            return False
        return number == secret.labels().get(PREVIOUS) or last_made_current(secret, number) is not None

    def _halted(self, problem: str) -> Rotation:
        """Stop a restored rotation whose value is not known to work. Further tests could lock the account."""
        return msgspec.structs.replace(self._rotation, tries=self._rotation.tries + 1, problem=problem, due=0)

    async def _secret(self) -> Secret:
        secret = decode_secret(await self._view.get(f"meta/{self._rotation.path}"))
        if secret is None or secret.id != self._secret_id or secret.deleted is not None:
            raise FailedPrecondition("the secret is deleted")
        return secret

    async def _begin(self) -> Rotation:
        """Start a scheduled rotation, or reschedule it if it is not due yet.

        If the schedule is an interval, and a new value was written since the last rotation, the interval restarts at
        the time of that write.
        """
        rotation, secret = self._rotation, await self._secret()
        written = secret.versions[secret.current].created.timestamp() if secret.current else 0
        if rotation.rotation_period and written > rotation.rotated and not is_ahead(written, self._now):
            rotation = msgspec.structs.replace(rotation, rotated=written)
        due = rotation.next(self._now)
        if not due or due > self._now:
            return msgspec.structs.replace(rotation, due=due, tries=0, problem="")
        version_id = self._context.random_bytes(16).hex()
        after = msgspec.structs.replace(rotation, **start_fields(rotation, secret, version_id, self._now))
        await self._store(secret, secret.with_promise(version_id))
        await intents.mark_current(self._view, self._path)
        return after

    def _at(self, step: int) -> Rotation:
        return msgspec.structs.replace(self._rotation, step=step, tries=0, problem="", due=due_immediately(self._now))

    def _event(self, step: int) -> dict[str, str]:
        """Return the event in the format that an AWS Lambda rotation function receives."""
        rotation = self._rotation
        name = rotation.known_as
        if self._build_arn is not None and name != rotation.path and name.startswith("arn:aws:secretsmanager:"):
            name = self._build_arn(rotation.path, self._secret_id)  # another region may have scheduled the rotation
        return {
            "Step": STEPS[step],
            "SecretId": name,
            "ClientRequestToken": rotation.version_id,
        }

    async def _confirmed(self) -> Rotation:
        """Verify that an HTTP rotator's last step made the new version current. A later write may have replaced it."""
        secret = await self._secret()
        number = secret.number_of(self._rotation.version_id)
        if number is None or (number > secret.current and last_made_current(secret, number) is None):
            due = self._now + _backoff_s(self._rotation)
            failed = msgspec.structs.replace(self._rotation, step=len(STEPS) - 1, due=due)
            problem = f"the rotator finished without moving {CURRENT} to the new version"
            return msgspec.structs.replace(failed, tries=failed.tries + 1, problem=problem)
        return self._done()

    def _done(self) -> Rotation:
        after = msgspec.structs.replace(
            self._rotation, rotated=self._now, version_id="", step=0, tries=0, problem="", due=0
        )
        return msgspec.structs.replace(after, due=after.next(self._now))

    async def _created(self, rotator: Rotator) -> Rotation:
        """Write the new value with the label AWSPENDING."""
        secret = await self._secret()
        if secret.number_of(self._rotation.version_id) is None:
            await check_policy_for_everyone(self._view, secret, effects.WRITE)
            value = self._new_value(rotator, await self._value(secret, CURRENT))
            await self._write_pending(secret, value, self._rotation.version_id)
        return self._at(1)

    async def _replace_pending(self, rotator: Rotator, secret: Secret, number: int) -> Rotation:
        """Derive another pending version from a value that became current after the pending version `number`.

        The database may already have the pending password, so that is kept, but never for another account or key.
        """
        await check_policy_for_everyone(self._view, secret, effects.WRITE)
        value = self._new_value(rotator, await self._value(secret, CURRENT))
        if rotator.type in DATABASES and secret.versions[number].key in ("", secret.key):
            pending = await self._content(secret, number)
            if "password" in pending and is_same_account(rotator, pending, value):
                value["password"] = pending["password"]
        version_id = self._context.random_bytes(16).hex()
        await self._write_pending(secret, value, version_id)
        return msgspec.structs.replace(self._at(1), version_id=version_id)

    async def _write_pending(self, secret: Secret, value: dict[str, Any], version_id: str) -> None:
        record = await transit_encrypt(self._subrequest, secret.key, encode(value, field="data"))
        now = self._context.now
        mount = await read_settings(self._view)
        attributes = Attributes(content_type=secret.versions[secret.current].attributes.content_type)
        changed, dropped = secret.with_new_version(
            now, mount, labels=(PENDING,), name=version_id, attributes=attributes
        )
        await self._store(secret, with_actors(changed, ROTATION, {changed.newest: ROTATION}, {}))
        self._view.put(version_data_key(secret, changed.newest), record)
        await prune(self._view, self._rotation.path, secret, dropped, mount, now)
        self._context.audit(effects.WRITE, {"path": self._rotation.path})

    def _new_value(self, rotator: Rotator, value: dict[str, Any]) -> dict[str, Any]:
        if value.keys() == {VALUE_BASE64}:
            raise binary_value()
        rules = {name: form.default for name, form in RULES.items()}
        excluded = rotator.exclude_characters + (QUOTING if rotator.type in DATABASES else "")
        password = generate_password(self._context.random_bytes, {**rules, "exclude_characters": excluded})
        if value.keys() == {VALUE}:
            return {VALUE: password}
        users = next_username(value, alternating=bool(rotator.admin)) if rotator.type in DATABASES else {}
        return {**value, **users, "password": password}

    async def _finished(self, rotator: Rotator) -> Rotation:
        """Apply the new value to the target system, test it, and make it current.

        All three happen in one step, to minimize the time in which clients read an outdated value.
        """
        secret = await self._secret()
        number = secret.number_of(self._rotation.version_id)
        if number is None:
            raise FailedPrecondition("the pending version no longer exists: cancel this rotation and start another")
        if not secret.readable(number, self._context.now):
            raise FailedPrecondition(
                "the pending version is deleted or destroyed: undelete it, or cancel this rotation and start another"
            )
        await check_policy_for_everyone(self._view, secret, effects.MOVE_STAGE)
        if is_superseded(secret, number, self._context.now):
            return await self._replace_pending(rotator, secret, number)
        if rotator.type in DATABASES:
            if self._now < self._rotation.rotated + LATE_S:  # a stalled node may still set the old password
                return msgspec.structs.replace(self._rotation, due=self._rotation.rotated + LATE_S)
            if self._databases is None:
                raise FailedPrecondition("this node was installed without database support")
            new, current = await self._content(secret, number), await self._value(secret, CURRENT)
            admin = await self._admin(rotator) if rotator.admin else None
            if await intents.is_restored(self._view, self._path):
                try:
                    await log_in(self._databases, rotator, new, Deadline(STEP_S))
                except LoginRejected:
                    return self._halted(_REJECTED)
            else:
                await set_password(self._databases, rotator, new, current, admin, Deadline(STEP_S))
        current_number = secret.current
        changed = secret if number == current_number else secret.with_label(CURRENT, number, current_number)
        if changed.labels().get(PENDING) == number:
            changed = changed.with_label(PENDING, None, number)
        await self._store(secret, changed)
        self._context.audit(effects.MOVE_STAGE, {"path": self._rotation.path})
        return self._done()

    async def _admin(self, rotator: Rotator) -> dict[str, Any]:
        record = await self._view.get(f"meta/{rotator.admin}")
        if record is not None and is_unversioned(record):
            return Content(Form.OBJECT, decode_unversioned(record).data).as_object()
        secret = decode_secret(record)
        if secret is None or not secret.current or not secret.readable(secret.current, self._context.now):
            raise FailedPrecondition(
                "the administrator's secret (the rotator's admin parameter) does not exist or cannot be read"
            )
        return await self._content(secret, secret.current)

    async def _value(self, secret: Secret, label: str) -> dict[str, Any]:
        number = secret.labels().get(label)
        if number is None or not secret.readable(number, self._context.now):
            raise FailedPrecondition("the secret has no current value: write one first")
        check_current_key(secret)
        return await self._content(secret, number)

    async def _content(self, secret: Secret, number: int) -> dict[str, Any]:
        if secret.versions[number].attributes.disabled:
            raise FailedPrecondition("a version that the rotation reads is disabled: enable it, or write a new one")
        stored = await self._view.get(version_data_key(secret, number))
        if stored is None:
            raise FailedPrecondition("the data of a version that the rotation reads is missing")
        stored = await transit_decrypt(self._subrequest, secret.versions[number].key, stored)
        return Content(Form(secret.versions[number].form), stored).as_object()

    async def _subrequest(self, operation: Operation, path: str, data: Mapping[str, Any], /) -> Mapping[str, Any]:
        """Call the transit engine for whoever configured the rotation."""
        if self._rotation.requester is not None:
            if self._rotation.rotator_digest != digest_of(await find_rotator(self._view, self._rotation.rotator)):
                raise PermissionDenied(
                    "the rotator has changed, so it may no longer use the transit key: review it, and configure the"
                    " rotation again without starting another"
                )
            with contextlib.suppress(PermissionDenied):
                return await self._context.subrequest_as(self._rotation.requester, operation, path, data)
        raise PermissionDenied(
            "whoever configured the rotation may not use the transit key: configure it again as a caller who may,"
            " without starting another rotation"
        )

    async def _store(self, before: Secret, after: Secret) -> None:
        after = with_move(before, after, self._context.now)
        await put_metadata(self._view, self._rotation.path, before, after)


def _call_http_rotator(rotator: Rotator, event: dict[str, str], until: Deadline) -> None:
    """Send one step to an HTTP rotator, in the format of AWS Lambda. Blocks."""
    parts = urllib.parse.urlsplit(rotator.url)
    headers = {"Authorization": rotator.authorization} if rotator.authorization else {}
    server = Server("the rotator", f"{parts.scheme}://{parts.netloc}", rotator.ca, headers, idle_s=rotator.timeout)
    path = format_target(parts)
    response = server.ask("POST", path, event, until=until)
    if isinstance(response.data, dict) and ("errorMessage" in response.data or "errorType" in response.data):
        kind = str(response.data.get("errorType", ""))
        suffix = f" ({kind})" if _KIND.fullmatch(kind) else ""
        raise FailedPrecondition(f"the rotator's step failed{suffix}: see its log")

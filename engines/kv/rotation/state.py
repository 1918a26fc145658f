"""Scheduled and on-demand rotation of a secret, in the four steps of AWS Secrets Manager.

rotation/<secret id>   a `Rotation`, if rotation was ever configured for the secret
due/...                see `core/plugin/helpers/due_index.py`

The handlers here configure and start rotations, and `rotate_due` runs them. The record is separate from the secret's
metadata, because an external rotator modifies the secret while a step is in progress.
"""

import re
import uuid
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Response, StorageView, Text
from holdfast.core.plugin.helpers.credentials import intents, schedule
from holdfast.core.plugin.helpers.due_index import SLOT_S, due_at
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.presentation import Reference
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.requester import Requester, requester_of
from holdfast.engines.kv.contents import Form
from holdfast.engines.kv.records import load, load_for_update, not_found, store
from holdfast.engines.kv.rotation.rotators import HTTP, find_rotator
from holdfast.engines.kv.rotation.transit_keys import check_key_access, digest_of
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import PENDING
from holdfast.engines.kv.versions import arn_suffix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

STEPS = ("createSecret", "setSecret", "testSecret", "finishSecret")

FOLDER = "rotation"

DAY_S, HOUR_S = 86_400, 3600
HOURS_MIN = 4

UNFINISHED = {"kind": "rotation_unfinished"}
"""Error details for a rotation that is requested while another is in progress."""

_RATE = re.compile(r"rate\((?P<count>[0-9]{1,4}) (?P<unit>hour|day)s?\)")
_CRON = re.compile(r"cron\((?P<fields>[^()]+)\)")
_WEEKDAY = re.compile(r"(?<![#A-Z])[1-7](?=[-,L#]|$)")

ROTATION: Mapping[str, Field] = {
    "rotator": Text(
        "The name of the rotator, or an ARN that ends with that name.",
        default=None,
        bytes_max=2048,
        refers_to=Reference("rotator", "rotators"),
    ),
    "after_days": Integer("The number of days between rotations.", minimum=1, maximum=1000),
    "schedule": Text(
        'The rotation schedule, instead of after_days: "rate(10 days)", or "cron(0 8 ? * SAT *)" in UTC.',
        default=None,
        bytes_max=256,
    ),
    "window_hours": Integer(
        "How many hours after the scheduled time a rotation may still start.", minimum=1, maximum=24
    ),
    "immediately": Boolean("Start a rotation now.", default=True),
    "version_id": Text("The id of the version that this rotation creates.", bytes_max=64),
    "known_as": Text(
        "The identifier of the secret that is sent to the rotator. Defaults to the secret's path.", bytes_max=2048
    ),
}


class Rotation(msgspec.Struct, frozen=True, kw_only=True):
    """A secret's rotation configuration and progress. Times are Unix times; 0 means never.

    path: the secret's path.
    known_as: the secret's identifier that is sent to the rotator. An ARN is rebuilt for the sending cluster.
    requester: who last configured the rotation. Old records lack it, and transit keys then cannot be used.
    rotator_digest: the rotator's settings that the requester accepted (`transit_keys.digest_of`).
    rotator: the rotator's name or ARN, as requested.
    after_days, schedule, window_hours: the schedule, as requested. It applies only if `enabled` is set.
    since: when the schedule was set.
    rotated: when the last rotation finished.
    due: when periodic work next processes this record.
    version_id: the id of the version being created, or "" if no rotation is in progress.
    step: the index of the next step in STEPS.
    tries, problem: the number of consecutive failures of that step, and the last error.
    """

    format: int = 1
    path: str
    known_as: str
    rotator: str
    requester: Requester | None = None
    rotator_digest: bytes = b""
    after_days: int = 0
    schedule: str = ""
    window_hours: int = 0
    enabled: bool = False
    since: float = 0
    rotated: float = 0
    due: float = 0
    version_id: str = ""
    step: int = 0
    tries: int = 0
    problem: str = ""

    def __repr__(self) -> str:
        return "<Rotation>"

    @property
    def rotation_period(self) -> int:
        """Return the interval in seconds, or 0 for a cron schedule."""
        rate = _RATE.fullmatch(self.schedule)
        if rate is not None:
            return int(rate["count"]) * (HOUR_S if rate["unit"] == "hour" else DAY_S)
        return self.after_days * DAY_S

    @property
    def rotation_schedule(self) -> str:
        """Return the schedule as a five-field cron expression, or "" for an interval."""
        return _five_fields(self.schedule) if self.schedule.startswith("cron") else ""

    @property
    def rotation_window(self) -> int:
        """Return the rotation window in seconds."""
        return self.window_hours * HOUR_S

    def next(self, now: float) -> float:
        """Return the time of the next scheduled rotation, or 0 if there is none."""
        if not self.enabled or not (self.rotation_period or self.rotation_schedule):
            return 0
        return schedule.change_at(msgspec.structs.replace(self, rotated=max(self.since, self.rotated)), now)


def _five_fields(expression: str) -> str:
    """Convert AWS's six-field cron expression to five fields: no year, weekdays counted from 0, and * for ?."""
    match = _CRON.fullmatch(expression)
    fields = match["fields"].split() if match else []
    if len(fields) != 6 or fields[5] != "*":
        raise InvalidArgument(
            'schedule must be "rate(10 days)", "rate(12 hours)", or six fields such as "cron(0 8 ? * SAT *)"',
            field="schedule",
        )
    weekday = _WEEKDAY.sub(lambda day: str(int(day[0]) - 1), fields[4])
    return " ".join(field.replace("?", "*") for field in (*fields[:4], weekday))


async def rotate(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the rotation configuration, and start a rotation unless `immediately` is false."""
    secret = await load_for_update(ctx, view)
    if secret is None:
        raise not_found()
    before = await load_rotation(view, secret)
    _check_known_as(ctx, secret)
    after = _apply_config(ctx, before)
    rotator = await find_rotator(view, after.rotator)
    await check_key_access(ctx, view, secret, rotator)
    if rotator.type != HTTP and (current := secret.version(0)) is not None and current.form == Form.BYTES:
        raise binary_value()
    after = msgspec.structs.replace(after, rotator_digest=digest_of(rotator))
    now = ctx.now.timestamp()
    number = secret.number_of(ctx.data["version_id"])
    is_late_retry = ctx.data["immediately"] and number is not None and _is_finished(after, secret, number)
    if ctx.data["immediately"] and not is_late_retry:
        version_id = ctx.data["version_id"] or str(uuid.UUID(bytes=ctx.random_bytes(16), version=4))
        if before is not None and before.version_id == version_id:
            return _to_response(after, now)  # a retried request
        after = msgspec.structs.replace(after, **start_fields(after, secret, version_id, now))
        await store(ctx, view, secret, secret.with_promise(version_id if number is None else ""))
        await intents.mark_current(view, f"{FOLDER}/{secret.id}")
    elif not after.version_id:
        after = msgspec.structs.replace(after, due=after.next(now), tries=0, problem="")
        await store(ctx, view, secret, secret.with_promise(secret.promised))
    save_rotation(view, secret.id, before, after)
    if is_late_retry:
        return Response(data=rotation_details(after, now) | {"version_id": ctx.data["version_id"]})
    return _to_response(after, now)


def binary_value() -> FailedPrecondition:
    """Return the error for a value that a built-in rotator would turn into text."""
    return FailedPrecondition(
        "the secret's value is binary, and a built-in rotator generates only passwords: use an HTTP rotator"
    )


def _is_finished(rotation: Rotation, secret: Secret, number: int) -> bool:
    """Return whether a version is from the last finished rotation or earlier, and is current or superseded."""
    if number == secret.number_of(rotation.version_id):
        return False
    return number <= secret.current and secret.versions[number].created.timestamp() <= rotation.rotated


def due_immediately(now: float) -> float:
    """Return a due time early enough that the periodic task starts the rotation on its next run.

    That task processes only the time slots that have fully elapsed.
    """
    return now - SLOT_S


def start_fields(rotation: Rotation, secret: Secret, version_id: str, now: float) -> dict[str, Any]:
    """Return the `Rotation` fields that start a rotation. Raise FailedPrecondition if a version is pending.

    A rotation function may leave AWSPENDING on the version that it made current. That version is not pending.
    """
    labelled = secret.labels().get(PENDING, secret.current)
    is_pending = labelled != secret.current and not _is_finished(rotation, secret, labelled)
    if secret.promised or is_pending:
        raise FailedPrecondition(
            f"a previous rotation is not finished and will be retried: check its status, or remove {PENDING}"
            " from its version",
            details=UNFINISHED,
        )
    return {"version_id": version_id, "step": 0, "tries": 0, "problem": "", "due": due_immediately(now)}


def _check_known_as(ctx: HandlerContext, secret: Secret) -> None:
    """Raise InvalidArgument unless the request's `known_as` is empty or is this secret's path or ARN.

    The rotator receives `known_as` as the secret to rotate. A caller could otherwise make it modify another secret.
    """
    name, path = ctx.data["known_as"], ctx.fields["path"]
    arns = [f":{path}-{arn_suffix('')}"]  # all secrets from KV version 1 share this suffix
    if arn_suffix(secret.id) != arn_suffix(""):
        arns.append(f"-{arn_suffix(secret.id)}")
    if name and name != path and not name.endswith(tuple(arns)):
        raise InvalidArgument("known_as must be the path of this secret, or its ARN", field="known_as")


def _apply_config(ctx: HandlerContext, before: Rotation | None) -> Rotation:
    data, path = ctx.data, ctx.fields["path"]
    rotator = data["rotator"] or (before.rotator if before else "default")
    known_as = data["known_as"] or (before.known_as if before else path)
    after = Rotation(path=path, known_as=known_as, rotator=rotator)
    if before is not None:
        after = msgspec.structs.replace(before, rotator=rotator, known_as=known_as)
    if data["after_days"] and data["schedule"]:
        raise InvalidArgument("send after_days or schedule, not both", field="schedule")
    if data["after_days"] or data["schedule"]:
        after = msgspec.structs.replace(
            after,
            after_days=data["after_days"] or 0,
            schedule=data["schedule"] or "",
            window_hours=data["window_hours"] or 0,
            since=ctx.now.timestamp(),
        )
        if after.schedule and after.rotation_period and after.rotation_period < HOURS_MIN * HOUR_S:
            raise InvalidArgument(f"the rotation interval must be at least {HOURS_MIN} hours", field="schedule")
        if not after.rotation_period:
            schedule.check(after.rotation_schedule)
    elif data["window_hours"]:
        after = msgspec.structs.replace(after, window_hours=data["window_hours"])
    return msgspec.structs.replace(after, enabled=True, requester=requester_of(ctx))


async def cancel(ctx: HandlerContext, view: StorageView) -> Response:
    """Disable rotation. A pending version is left unchanged."""
    secret = await load_for_update(ctx, view)
    before = None if secret is None else await load_rotation(view, secret)
    if secret is None:
        raise not_found()
    if before is None:
        return Response()
    stopped = msgspec.structs.replace(before, enabled=False, version_id="", due=0, tries=0, problem="")
    save_rotation(view, secret.id, before, stopped)
    await store(ctx, view, secret, secret.with_promise(""))
    return Response(data={"version_id": before.version_id})


async def read_rotation(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a secret's rotation configuration and status."""
    secret = await load(ctx, view)
    rotation = None if secret is None else await load_rotation(view, secret)
    if rotation is None:
        raise not_found()
    return _to_response(rotation, ctx.now.timestamp())


def _to_response(rotation: Rotation, now: float) -> Response:
    return Response(data=rotation_details(rotation, now))


def rotation_details(rotation: Rotation, now: float) -> dict[str, Any]:
    """Format a rotation for a response."""
    return {
        "enabled": rotation.enabled,
        "rotator": rotation.rotator,
        "after_days": rotation.after_days or None,
        "schedule": rotation.schedule,
        "window_hours": rotation.window_hours or None,
        "last_rotated": rfc3339_of(rotation.rotated or None) or "",
        "next_rotation": rfc3339_of(rotation.next(now) or None) or "",
        "version_id": rotation.version_id,
        "step": STEPS[min(rotation.step, len(STEPS) - 1)] if rotation.version_id else "",
        "tries": rotation.tries,
        "problem": rotation.problem,
    }


async def rotation_status(ctx: HandlerContext, view: StorageView, secret: Secret) -> dict[str, Any] | None:
    """Format a secret's rotation for a response, or return None if it has none."""
    rotation = await load_rotation(view, secret)
    return None if rotation is None else rotation_details(rotation, ctx.now.timestamp())


async def load_rotation(view: StorageView, secret: Secret) -> Rotation | None:
    """Load a secret's rotation record, or return None if rotation was never configured."""
    return await find(view, f"{FOLDER}/{secret.id}", Rotation) if secret.id else None


def save_rotation(view: StorageView, secret_id: str, before: Rotation | None, after: Rotation) -> None:
    """Store a rotation and update its entry in the due index."""
    if before is not None and before.due:
        view.delete(due_at(before.due, FOLDER, secret_id))
    if after.due:
        view.put(due_at(after.due, FOLDER, secret_id), b"")
    save(view, f"{FOLDER}/{secret_id}", after)


def delete_rotation(view: StorageView, secret_id: str, rotation: Rotation) -> None:
    """Delete a rotation and its entry in the due index."""
    if rotation.due:
        view.delete(due_at(rotation.due, FOLDER, secret_id))
    view.delete(f"{FOLDER}/{secret_id}")
    intents.clear(view, f"{FOLDER}/{secret_id}")

"""Carrying rotations out: periodic work on the node that leads, a step or two at a time.

What a step comes to is stored before the next one, and each can be done again: after a failure, a crash, or a conflict
with somebody who writes the secret meanwhile.
"""

from __future__ import annotations

import re
import urllib.parse
from typing import Any

import msgspec
import structlog

from holdfast.common.json_codec import encode
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.acting import LATE_S, Deadline, NothingDone, Threads
from holdfast.core.plugin.helpers.due_index import due_at, first_due
from holdfast.core.plugin.helpers.http_json import Server
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find
from holdfast.engines.kv.contents import VALUE, Content, Form
from holdfast.engines.kv.random_password import RULES, password_of
from holdfast.engines.kv.records import body_of, drop, read_settings, secret_of
from holdfast.engines.kv.rotating_databases import QUOTING, Databases, set_password, users_after
from holdfast.engines.kv.rotation import FOLDER, STEPS, Rotation, at_once, begun, keep
from holdfast.engines.kv.rotators import DATABASES, HTTP, Rotator, find_rotator
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import CURRENT, PENDING
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError

STEP_S = 8.0
"""How long a step may take, in seconds."""

PAUSE_S, PAUSE_S_MAX = 10, 600
"""How long a step that failed rests, at first and at most."""

_KIND = re.compile(r"[A-Za-z_][A-Za-z0-9_.]{0,63}")

log = structlog.stdlib.get_logger(__name__)
_threads = Threads("rotators")


async def rotate_due(context: PeriodicContext, view: StorageView, databases: Databases | None) -> bool:
    """Do what has been due for longest. Returns whether there was anything."""
    now = context.now.timestamp()
    found = await first_due(view, now)
    if found is None:
        return False
    entry, _, secret_id = found
    rotation = await find(view, f"{FOLDER}/{secret_id}", Rotation)
    if rotation is None or due_at(rotation.due, FOLDER, secret_id) != entry:
        view.delete(entry)  # the secret is gone
        return True
    try:
        after = await _Turn(context, view, databases, secret_id, rotation).taken()
    except (HoldfastError, NothingDone) as error:
        if isinstance(error, Fatal):
            raise
        refusal = error.error if isinstance(error, NothingDone) else error
        pause_s = min(PAUSE_S_MAX, PAUSE_S * 2 ** min(rotation.tries, 10))
        after = msgspec.structs.replace(rotation, tries=rotation.tries + 1, problem=refusal.message, due=now + pause_s)
        step = STEPS[min(rotation.step, len(STEPS) - 1)]
        log.warning("rotation_failed", step=step, problem=refusal.reason, tries=after.tries, again_s=pause_s)
    keep(view, secret_id, rotation, after)
    return True


class _Turn:
    """What is done for one secret, in one transaction."""

    def __init__(
        self,
        context: PeriodicContext,
        view: StorageView,
        databases: Databases | None,
        secret_id: str,
        rotation: Rotation,
    ) -> None:
        self._context = context
        self._view = view
        self._databases = databases
        self._secret_id = secret_id
        self._rotation = rotation
        self._now = context.now.timestamp()

    async def taken(self) -> Rotation:
        """What is stored of the rotation then. What a step raises is a failure of it, and its writes count all the
        same: so nothing is written before the last thing that may fail."""
        rotation = self._rotation
        if not rotation.version_id:
            return await self._begin()
        rotator = await find_rotator(self._view, rotation.rotator)
        if rotation.step == len(STEPS):
            return await self._confirmed()
        if rotator.type == HTTP:
            await _threads(_call, rotator, self._event(), Deadline(STEP_S))
            return self._at(rotation.step + 1)
        if rotation.step == 0:
            return await self._created(rotator)
        return await self._finished(rotator)

    async def _secret(self) -> Secret:
        secret = secret_of(await self._view.get(f"meta/{self._rotation.path}"))
        if secret is None or secret.id != self._secret_id or secret.deleted is not None:
            raise FailedPrecondition("the secret is deleted")
        return secret

    async def _begin(self) -> Rotation:
        """By the schedule. A value that somebody wrote since counts as a rotation."""
        rotation, secret = self._rotation, await self._secret()
        written = secret.versions[secret.current].created.timestamp() if secret.current else 0
        if rotation.rotation_period and written > rotation.rotated:
            rotation = msgspec.structs.replace(rotation, rotated=written)
        due = rotation.next(self._now)
        if not due or due > self._now:
            return msgspec.structs.replace(rotation, due=due)
        version_id = self._context.random_bytes(16).hex()
        after = msgspec.structs.replace(rotation, **begun(secret, version_id, self._now))
        self._store(secret.with_promise(version_id))
        return after

    def _at(self, step: int) -> Rotation:
        return msgspec.structs.replace(self._rotation, step=step, tries=0, problem="", due=at_once(self._now))

    def _event(self) -> dict[str, str]:
        """As AWS Lambda is given it."""
        rotation = self._rotation
        return {
            "Step": STEPS[rotation.step],
            "SecretId": rotation.known_as,
            "ClientRequestToken": rotation.version_id,
        }

    async def _confirmed(self) -> Rotation:
        """After the last step of a rotator elsewhere."""
        secret = await self._secret()
        if secret.number_of(self._rotation.version_id) != secret.current:
            failed = msgspec.structs.replace(self._rotation, step=len(STEPS) - 1, due=self._now + PAUSE_S)
            problem = f"the rotator finished without moving {CURRENT} to the new version"
            return msgspec.structs.replace(failed, tries=failed.tries + 1, problem=problem)
        return self._done()

    def _done(self) -> Rotation:
        after = msgspec.structs.replace(
            self._rotation, rotated=self._now, version_id="", step=0, tries=0, problem="", due=0
        )
        return msgspec.structs.replace(after, due=after.next(self._now))

    async def _created(self, rotator: Rotator) -> Rotation:
        """Write the new value, labelled as pending."""
        secret = await self._secret()
        if secret.number_of(self._rotation.version_id) is None:
            _check_plain(secret.key)
            value = encode(self._new_value(rotator, await self._value(secret, CURRENT)), field="data")
            changed, dropped = secret.with_new_version(
                self._context.now, await read_settings(self._view), labels=(PENDING,), name=self._rotation.version_id
            )
            self._store(changed)
            self._view.put(body_of(secret, changed.newest), value)
            drop(self._view, secret, dropped)
        return self._at(1)

    def _new_value(self, rotator: Rotator, value: dict[str, Any]) -> dict[str, Any]:
        rules = {name: form.default for name, form in RULES.items()}
        excluded = rotator.exclude_characters + (QUOTING if rotator.type in DATABASES else "")
        password = password_of(self._context.random_bytes, {**rules, "exclude_characters": excluded})
        if value.keys() == {VALUE}:
            return {VALUE: password}
        users = users_after(value, alternating=bool(rotator.admin)) if rotator.type in DATABASES else {}
        return {**value, **users, "password": password}

    async def _finished(self, rotator: Rotator) -> Rotation:
        """Have the system take the new value, try it, and make it the current one: at once, so that hardly anybody
        reads the value before in between."""
        secret = await self._secret()
        number = secret.number_of(self._rotation.version_id)
        if number is None:
            raise FailedPrecondition("the pending version no longer exists: cancel this rotation and start another")
        if rotator.type in DATABASES:
            if self._now < self._rotation.rotated + LATE_S:  # a node that stood still may set the password before
                return msgspec.structs.replace(self._rotation, due=self._rotation.rotated + LATE_S)
            if self._databases is None:
                raise FailedPrecondition("this node was installed without database support")
            new, current = await self._content(secret, number), await self._value(secret, CURRENT)
            admin = await self._admin(rotator) if rotator.admin else None
            await set_password(self._databases, rotator, new, current, admin, Deadline(STEP_S))
        current_number = secret.current
        changed = secret if number == current_number else secret.with_label(CURRENT, number, current_number)
        if changed.labels().get(PENDING) == number:
            changed = changed.with_label(PENDING, None, number)
        self._store(changed)
        return self._done()

    async def _admin(self, rotator: Rotator) -> dict[str, Any]:
        secret = secret_of(await self._view.get(f"meta/{rotator.admin}"))
        if secret is None or not secret.current or not secret.readable(secret.current, self._context.now):
            raise FailedPrecondition(
                "the administrator's secret (the rotator's admin parameter) does not exist or cannot be read"
            )
        return await self._content(secret, secret.current)

    async def _value(self, secret: Secret, label: str) -> dict[str, Any]:
        number = secret.labels().get(label)
        if number is None or not secret.readable(number, self._context.now):
            raise FailedPrecondition("the secret has no current value: write one first")
        return await self._content(secret, number)

    async def _content(self, secret: Secret, number: int) -> dict[str, Any]:
        _check_plain(secret.versions[number].key)
        if secret.versions[number].attributes.disabled:
            raise FailedPrecondition("a version that the rotation reads is disabled: enable it, or write a new one")
        stored = await self._view.get(body_of(secret, number))
        if stored is None:
            raise FailedPrecondition("the data of a version that the rotation reads is missing")
        return Content(Form(secret.versions[number].form), stored).as_object()

    def _store(self, secret: Secret) -> None:
        self._view.put(f"meta/{self._rotation.path}", secret.encode())


def _check_plain(key: str) -> None:
    """Raise FailedPrecondition for what is encrypted under a transit key, which nobody asks for here."""
    if key:
        raise FailedPrecondition("the secret is encrypted with a transit key: use a rotator of type http")


def _call(rotator: Rotator, event: dict[str, str], until: Deadline) -> None:
    """Have a function of AWS Lambda's form do a step. It blocks."""
    parts = urllib.parse.urlsplit(rotator.url)
    headers = {"Authorization": rotator.authorization} if rotator.authorization else {}
    server = Server("the rotator", rotator.url, rotator.ca, headers)
    path = urllib.parse.urlunsplit(("", "", parts.path or "/", parts.query, ""))
    answer = server.ask("POST", path, event, until=until)
    if isinstance(answer.data, dict) and ("errorMessage" in answer.data or "errorType" in answer.data):
        kind = str(answer.data.get("errorType", ""))
        known = f" ({kind})" if _KIND.fullmatch(kind) else ""
        raise FailedPrecondition(f"the rotator's step failed{known}: see its log")

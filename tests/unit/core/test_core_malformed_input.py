"""Malformed input to every declared operation is rejected by parameter name, changes nothing and is not echoed."""

import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.declared import (
    NAME,
    SECRET,
    Declared,
    Recorder,
    declared,
    fitting,
    malformed,
    odd,
    product,
    shown,
    unfit,
)

from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.conformance.shown import loggable_text
from holdfast.core.plugin.records import save
from holdfast.engines.database.driver_parameters import MONGODB, DriverParameter
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument

PATHS = (
    NAME + "\x00",
    NAME + "\n",
    NAME + "\ud800",
    "..",
    ".",
    NAME + "//x",
    NAME * 400,
)

pytestmark = pytest.mark.hypothesis  # `make test-all` tries every value everywhere

TELLS_OF_PATHS = "sys/capabilities-self"
"""Its response uses the requested paths as field names, and the audit log shows paths and names."""


class Trial:
    """Sends requests that must be rejected, and records defects in the errors."""

    def __init__(self, node: CoreNode, recorder: Recorder) -> None:
        self._node, self._recorder = node, recorder
        self._before = dict(node.consensus.records)
        self.sent = 0
        self.found: list[str] = []

    async def refused(self, one: Declared, data: dict[str, Any], *names: str, what: str, path: str = "") -> None:
        """names: the error's `field` must be one of these or a subfield of one."""
        self.sent += 1
        self._recorder.lines.clear()
        where = f"{one}: {what}"
        try:
            await self._node.ask(one.operation, path or one.path, data, namespace=one.namespace)
        except InvalidArgument as error:
            if (error.field or "").split(".")[0] not in names:
                self.found.append(f"{where}: the refusal names {error.field!r}: {error}")
            self._silent(error, where)
        except HoldfastError as error:
            self.found.append(f"{where}: refused as {error!r}")
        except Exception as error:  # noqa: BLE001  (what is looked for)
            self.found.append(f"{where}: raises {error!r}"[:300])
        else:
            self.found.append(f"{where}: taken")
        if any(SECRET.encode() in line for line in self._recorder.lines):
            self.found.append(f"{where}: the audit log shows it")
        if self._node.consensus.records != self._before:
            self.found.append(f"{where}: something has changed")
            self._before = dict(self._node.consensus.records)

    async def served_or_refused(self, one: Declared, data: dict[str, Any], *, what: str, path: str = "") -> None:
        """Send a request and undo any effect."""
        self.sent += 1
        self._recorder.lines.clear()
        where, records = f"{one}: {what}", self._node.consensus.records
        known = {*one.spec.fields, *one.path_spec.captures, *({"path"} if path else ()), "data", "wrap_ttl"}
        if one.path == "sys/namespaces/api-lock/unlock":
            known.add("path")  # the root is never locked
        try:
            response = await self._node.core.handle(
                self._node.request(one.operation, path or one.path, data, namespace=one.namespace)
            )
            if SECRET in repr(response) or NAME in repr(response):
                self.found.append(f"{where}: the answer's repr shows it")
        except Fatal as error:
            self.found.append(f"{where}: {error!r}, but nothing is damaged")
        except HoldfastError as error:
            if isinstance(error, InvalidArgument) and (error.field or "").split(".")[0] not in known:
                self.found.append(f"{where}: the refusal names {error.field!r}: {error}")
            if records != self._before and one.spec.alias is None:  # failed logins may lock a name
                self.found.append(f"{where}: a refusal has changed something")
            self._silent(error, where)
        except Exception as error:  # noqa: BLE001  (what is looked for)
            self.found.append(f"{where}: raises {error!r}"[:300])
        if one.path != TELLS_OF_PATHS and any(map(_shows_secret, self._recorder.lines)):
            self.found.append(f"{where}: the audit log shows it")
        if records != self._before:
            self._node.consensus.rewind(self._before)

    def _silent(self, error: HoldfastError, where: str) -> None:
        text = loggable_text(error)
        if SECRET in text or NAME in text:
            self.found.append(f"{where}: the refusal repeats what was sent")


def _shows_secret(line: bytes) -> bool:
    """Return whether an audit entry shows the input anywhere but in the description of a new token."""
    entry = json.loads(line)
    token = entry.get("response", {}).get("auth", {})
    for name in ("display_name", "policies", "token_policies", "metadata"):
        token.pop(name, None)
    return SECRET in json.dumps(entry)


async def _members(trial: Trial, one: Declared) -> None:
    fields, needed = one.spec.fields, fitting(one.spec.fields)
    if not one.spec.free_form:
        await trial.refused(one, {**needed, NAME: SECRET}, "data", what="an unknown member")
    for name, field in fields.items():
        driver = {}
        if isinstance(field, DriverParameter):  # its type depends on the plugin
            driver["plugin_name"] = f"{'mongodb' if name in MONGODB else 'redis'}-database-plugin"
        for value in one.share(malformed(field)):
            await trial.refused(one, {**needed, **driver, name: value}, name, what=f"{name}={shown(value)}")
        if field.required:
            for nothing in ({}, {name: None}, {name: ""}):
                rest = {other: value for other, value in needed.items() if other != name}
                await trial.refused(one, {**rest, **nothing}, name, what=f"no {name}")


async def _try_all(caplog: pytest.LogCaptureFixture, attempt: Callable[[Trial, Declared], Awaitable[None]]) -> None:
    """Try every declared operation. No input may be echoed or logged."""
    caplog.set_level(logging.DEBUG)
    recorder = Recorder()
    node = await product(recorder)
    trial = Trial(node, recorder)
    for one in await declared(node):
        await attempt(trial, one)
    assert not trial.found, "\n".join(trial.found)
    assert SECRET not in caplog.text
    assert NAME not in caplog.text


async def test_every_malformed_parameter_is_rejected_by_name(
    caplog: pytest.LogCaptureFixture,
) -> None:
    await _try_all(caplog, _members)


async def _unfit(trial: Trial, one: Declared) -> None:
    needed = fitting(one.spec.fields)
    member = next(iter(one.spec.fields), NAME)
    for what, value in one.share(unfit()):
        await trial.refused(one, {**needed, member: value}, "data", member, what=f"{member}: {what}")
    if "{" in one.path_spec.pattern:
        for segment in one.share(PATHS):
            path = one.path.removesuffix("x") + segment if one.path.endswith("/x") else f"{one.path}/{segment}"
            await trial.refused(one, needed, "path", what=f"a path with {segment[:20]!r}", path=path)


async def test_invalid_json_or_path_is_rejected_everywhere(caplog: pytest.LogCaptureFixture) -> None:
    await _try_all(caplog, _unfit)


ODD_NAMES = (
    f"{NAME} \u202e\U0001f512",
    f"{NAME}*",
    f"+{NAME}",
    f"{{{{{NAME}}}}}",
    NAME + "x" * 500,
    f"{NAME}/tune",
)


async def _odd(trial: Trial, one: Declared) -> None:
    needed = fitting(one.spec.fields)
    for name, field in one.spec.fields.items():
        for value in one.share(odd(field, name)):
            await trial.served_or_refused(one, {**needed, name: value}, what=f"{name}={shown(value)}")
    if one.spec.free_form:
        for value in (SECRET, [SECRET], {NAME: None}):
            await trial.served_or_refused(one, {**needed, NAME: value}, what=f"another member={shown(value)}")
    if "{" in one.path_spec.pattern:
        for name in one.share(ODD_NAMES):
            path = "/".join(name if segment == "x" else segment for segment in one.path.split("/"))
            await trial.served_or_refused(one, needed, what=f"a path with {name[:20]!r}", path=path)


@pytest.mark.slow
async def test_unusual_values_are_served_or_rejected_without_echo(caplog: pytest.LogCaptureFixture) -> None:
    """Unusual but well-formed values neither crash a handler nor appear in an error."""
    await _try_all(caplog, _odd)


class _StoredRecord(msgspec.Struct):
    name: str
    format: int = 1


def test_undecodable_record_is_not_stored() -> None:
    view, number = MemoryView(), json.loads("20301231")
    with pytest.raises(InvalidArgument, match="cannot be stored"):
        save(view, "kept", _StoredRecord(name=number))
    assert not view.wrote
    save(view, "kept", _StoredRecord(name="20301231"))

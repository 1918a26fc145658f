"""Reads the data of many secrets at once. Whatever needs the caller, a write or an error is left to `read_data`."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common.json_codec import has_many_values, loads
from holdfast.core.plugin import Response, StoredJson
from holdfast.core.plugin.internal.batch_reads import BatchedRead, BulkView
from holdfast.engines.kv import last_access
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.details import CachedDetails, select_version
from holdfast.engines.kv.records import CONFIG, CachedSecret, decode_settings, is_plain_json, version_data_key
from holdfast.engines.kv.recovery import recovery_info
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import FailedPrecondition, NotFound

_FORMS = {form.value: form for form in Form}


class _Selected(msgspec.Struct):
    """The version that a read returns. cached: its CachedSecret or CachedDetails."""

    index: int
    cached: Any
    number: int
    data_key: str


async def read_batch(reads: Sequence[BatchedRead], view: BulkView, now: datetime) -> Sequence[Response | None]:
    """Serve the ordinary reads of `data/{path...}`."""
    plain: dict[int, BatchedRead] = {}
    detailed: dict[int, BatchedRead] = {}
    for index, read in enumerate(reads):
        if read.data["details"]:
            detailed[index] = read
        else:
            plain[index] = read
    responses = await _read_plain(plain, view, now) if plain else {}
    if detailed:
        responses |= await _read_detailed(detailed, view, now)
    return [*map(responses.get, range(len(reads)))]


async def _read_plain(reads: dict[int, BatchedRead], view: BulkView, now: datetime) -> dict[int, Response]:
    """Respond as for Vault's API and gRPC."""
    selected = await _select(reads, view, now, CachedSecret)
    responses = {}
    for one, stored in zip(selected, await view.get([one.data_key for one in selected]), strict=True):
        if stored is None or one.cached.secret.versions[one.number].form or not is_plain_json(stored):
            continue
        if reads[one.index].as_stored:
            responses[one.index] = one.cached.respond(one.number, StoredJson(stored))
        elif not has_many_values(stored):
            responses[one.index] = one.cached.respond(one.number, loads(stored))
    return responses


async def _read_detailed(reads: dict[int, BatchedRead], view: BulkView, now: datetime) -> dict[int, Response]:
    """Respond as for the AWS and Azure APIs."""
    selected = await _select(reads, view, now, CachedDetails)
    (settings,) = await view.parsed((CONFIG,), decode_settings)
    if settings is None:
        return {}
    if tracked := {one.index: one.cached.secret for one in selected if reads[one.index].data["accessed"]}:
        unrecorded = await last_access.find_unrecorded(view, tracked, now)
        selected = [one for one in selected if one.index not in unrecorded]
    responses = {}
    for one, stored in zip(selected, await view.get([one.data_key for one in selected]), strict=True):
        form = _FORMS.get(one.cached.secret.versions[one.number].form)
        if stored is None or form is None or has_many_values(stored):
            continue
        if form is not Form.OBJECT or is_plain_json(stored):
            response = one.cached.respond(one.number, Content(form, stored).as_text(), settings)
            response.data["recovery"] = recovery_info(settings)
            responses[one.index] = response
    return responses


async def _select(
    reads: dict[int, BatchedRead], view: BulkView, now: datetime, parse: type[CachedSecret | CachedDetails]
) -> list[_Selected]:
    entries: Sequence[Any] = await view.parsed([f"meta/{read.name}" for read in reads.values()], parse)
    selected = []
    for (index, read), cached in zip(reads.items(), entries, strict=True):
        if cached is not None and (number := _find_version(read, cached.secret, now)):
            selected.append(_Selected(index, cached, number, version_data_key(cached.secret, number)))
    return selected


def _find_version(read: BatchedRead, secret: Secret | None, now: datetime) -> int:
    """Return the number of the requested version, or 0 unless any authorized caller may have its stored data."""
    if secret is None or not secret.id or secret.guarded or secret.deleted is not None:
        return 0
    number: int = read.data["version"] or secret.current
    if read.data["version_id"] or read.data["stage"]:
        try:
            if select_version(dict(read.data), secret) != number:
                return 0  # another version is authorized separately
        except NotFound, FailedPrecondition:
            return 0
    version = secret.versions.get(number)
    if version is None or version.key or version.attributes.disabled or not version.readable(now):
        return 0
    return number

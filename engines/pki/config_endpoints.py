"""The config/urls and config/crl endpoints."""

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Response,
    StorageView,
    Texts,
)
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.engines.pki import records
from holdfast.engines.pki.issuance.issuance_steps import URLS, check_templates
from holdfast.engines.pki.records import CrlSettings, Settings
from holdfast.engines.pki.revocation import freshness
from holdfast.proto.errors import InvalidArgument


class _SpelledDuration(Duration):
    """A duration, parsed to its seconds and its text. Terraform expects to read back the text that it wrote."""

    def read(self, value: Any, name: str) -> Any:
        seconds = super().read(value, name)
        return seconds, value if isinstance(value, str) and len(value) <= 32 else _format_duration(seconds)


URL_FIELDS: Mapping[str, Field] = {
    **{
        name: Texts(
            f"The URLs of the {name.replace('_', ' ')}.", default=None, distinct=False, if_empty=IfEmpty.EVERYTHING
        )
        for name in URLS
    },
    "enable_templating": Boolean("Expand {{issuer_id}}, {{cluster_path}} and {{cluster_aia_path}} in the URLs."),
}
CRL: Mapping[str, Field] = {
    "expiry": _SpelledDuration("The validity period of a CRL.", null_value=""),
    "disable": Boolean("Serve empty CRLs."),
    "ocsp_disable": Boolean("Disable the OCSP responder."),
    "ocsp_expiry": _SpelledDuration(
        "The validity period of an OCSP response. 0 tells clients not to cache it.", null_value=""
    ),
    "auto_rebuild": Boolean("Rebuild the CRL only shortly before it expires, instead of on each revocation."),
    "auto_rebuild_grace_period": _SpelledDuration("How long before its expiry a CRL is rebuilt.", null_value=""),
    "enable_delta": Boolean("Accepted for compatibility: delta CRLs are always served."),
    "delta_rebuild_interval": _SpelledDuration(
        "Accepted for compatibility: delta CRLs are always current.", null_value=""
    ),
    "max_crl_entries": Integer("Accepted for compatibility: CRLs are always complete.", minimum=-1, maximum=2**31),
    "max_staleness": Duration(
        "How far a performance secondary may be behind its primary and still serve CRLs and good OCSP responses."
        " Defaults to 24 hours. 0 means no limit."
    ),
}
_CRL_ATTRIBUTES = {
    "expiry": "expiry_s",
    "disable": "disabled",
    "ocsp_disable": "ocsp_disabled",
    "ocsp_expiry": "ocsp_expiry_s",
    "auto_rebuild": "auto_rebuild",
    "auto_rebuild_grace_period": "grace_s",
    "enable_delta": "delta",
    "delta_rebuild_interval": "delta_s",
    "max_crl_entries": "max_entries",
}
_ENTERPRISE_SWITCHES = dict.fromkeys(
    ("cross_cluster_revocation", "unified_crl", "unified_crl_on_existing_paths"), False
)


async def read_urls(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the AIA, CRL and OCSP URLs."""
    urls = (await records.load_settings(view)).urls
    return Response(data={name: list(getattr(urls, name)) for name in URLS} | {"enable_templating": urls.templating})


async def write_urls(ctx: HandlerContext, view: StorageView) -> Response:
    settings = await records.load_settings(view)
    changes: dict[str, Any] = {name: ctx.data[name] for name in URLS if ctx.data[name] is not None}
    if ctx.data["enable_templating"] is not None:
        changes["templating"] = ctx.data["enable_templating"]
    for name in URLS:
        if any("://" not in url and "{{" not in url for url in changes.get(name, ())):
            raise InvalidArgument(f"{name} must be URLs such as http://ca.example.com/crl", field=name)
    urls = msgspec.structs.replace(settings.urls, **changes)
    warnings = check_templates(urls, "enable_templating")
    _store(view, settings, urls=urls)
    return msgspec.structs.replace(await read_urls(ctx, view), warnings=warnings)


async def read_crl(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the CRL and OCSP configuration."""
    config = (await records.load_settings(view)).crl
    values = {name: getattr(config, attribute) for name, attribute in _CRL_ATTRIBUTES.items()}
    return Response(
        data={
            name: _format_duration(value) if _CRL_ATTRIBUTES[name].endswith("_s") else value
            for name, value in values.items()
        }
        | dict(config.spellings)
        | {"max_staleness": await freshness.find_limit_s(view, config)}
        | _ENTERPRISE_SWITCHES
    )


def _format_duration(seconds: int) -> str:
    """Format a duration without trailing zero units, such as "72h"."""
    return re.sub(r"(?<=h)0m$", "", re.sub(r"(?<=m)0s$", "", go_duration(seconds)))


async def write_crl(ctx: HandlerContext, view: StorageView) -> Response:
    settings = await records.load_settings(view)
    changes, spellings = dict[str, Any](), dict(settings.crl.spellings)
    for name, attribute in _CRL_ATTRIBUTES.items():
        if ctx.data[name] is not None and isinstance(CRL[name], _SpelledDuration):
            changes[attribute], spellings[name] = ctx.data[name]
        elif ctx.data[name] is not None and (name != "max_crl_entries" or ctx.data[name]):  # Vault ignores 0
            changes[attribute] = ctx.data[name]
    if spellings.get("expiry") == "":
        changes["expiry_s"] = CrlSettings().expiry_s
        del spellings["expiry"]
    if ctx.data["max_staleness"] is not None:
        changes["max_staleness_s"] = ctx.data["max_staleness"]
        changes["has_unlimited_staleness"] = ctx.data["max_staleness"] == 0 or msgspec.UNSET
    if ctx.data["max_staleness"]:
        _begin_heartbeats(ctx, view)
    changed: CrlSettings = msgspec.structs.replace(
        settings.crl, **changes, spellings=tuple(spellings.items()), since=int(ctx.now.timestamp())
    )
    if changed.expiry_s < 60 or 0 < changed.ocsp_expiry_s < 60:
        raise InvalidArgument("expiry and ocsp_expiry must be at least one minute", field="expiry")
    if changed.auto_rebuild and changed.grace_s >= changed.expiry_s:
        raise InvalidArgument(
            "auto_rebuild_grace_period must be shorter than expiry", field="auto_rebuild_grace_period"
        )
    if changed.delta and not changed.auto_rebuild:
        raise InvalidArgument("enable_delta requires auto_rebuild=true", field="enable_delta")
    _store(view, settings, crl=changed)
    return await read_crl(ctx, view)


def _begin_heartbeats(ctx: HandlerContext, view: StorageView) -> None:
    if ctx.data["max_staleness"] < freshness.STALENESS_S_MIN:
        raise InvalidArgument(
            f"max_staleness must be 0 or at least {freshness.STALENESS_S_MIN} seconds", field="max_staleness"
        )
    freshness.save_heartbeat(view, int(ctx.now.timestamp()))


def _store(view: StorageView, settings: Settings, **changes: Any) -> None:
    records.save(view, "settings", msgspec.structs.replace(settings, **changes))

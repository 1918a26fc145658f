"""`sys/config/cors` and `sys/config/auditing/request-headers`: the HTTP settings that all nodes share.

Both are in one record, which the gateways consult for every request (`Inspector.get_http_settings`).
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, records
from holdfast.core.plugin.fields import Boolean, Texts
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.feature_level import FeatureLevel

_PREFIX, _NAME = ROOT.shared("http"), "settings"
SETTINGS_PATH = f"{_PREFIX}/{_NAME}"

AUDITED_HEADERS_MAX = 64

STANDARD_CORS_HEADERS = (
    "Content-Type",
    "X-Requested-With",
    "X-Vault-AWS-IAM-Server-ID",
    "X-Vault-MFA",
    "X-Vault-No-Request-Forwarding",
    "X-Vault-Wrap-Format",
    "X-Vault-Wrap-TTL",
    "X-Vault-Policy-Override",
    "Authorization",
    "X-Vault-Token",
)
"""The request headers that CORS always allows, as in Vault."""

_CREDENTIAL_HEADERS = frozenset(
    (
        "authorization",
        "cookie",
        "proxy-authorization",
        "x-amz-security-token",
        "x-holdfast-token",
        "x-vault-mfa",
        "x-vault-token",
    )
)
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,128}")
_ORIGIN = re.compile(r"[!-~]{1,512}")


class HttpSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The stored settings.

    allowed_origins: empty if CORS is disabled.
    audited_headers: by lower-case header name, whether the audit log hashes the value.
    """

    format: int = 1
    allowed_origins: tuple[str, ...] = ()
    allowed_headers: tuple[str, ...] = ()
    audited_headers: dict[str, bool] = {}


DEFAULT_SETTINGS = HttpSettings()


def decode_settings(record: bytes | None) -> HttpSettings:
    """Decode the record; a missing record means the defaults. Raises Corruption."""
    return records.decoded(HttpSettings, record) or DEFAULT_SETTINGS


def http_settings_mounts() -> Sequence[SystemMount]:
    """Return the system mounts, which exist only in the root namespace."""
    cors = Paths("cors", _CORS.help, (_CORS,), sole_routes=("",))
    headers = Paths("audited-headers", _HEADERS.help, (_HEADERS, _HEADER), sole_routes=("", "{header}"))
    return [
        SystemMount("sys/config/cors/", cors, _PREFIX),
        SystemMount("sys/config/auditing/request-headers/", headers, _PREFIX),
    ]


async def _load(view: StorageView) -> HttpSettings:
    return decode_settings(await view.get(_NAME))


async def _update(view: StorageView, **changes: object) -> None:
    records.save(view, _NAME, msgspec.structs.replace(await _load(view), **changes))


async def _read_cors(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    settings = await _load(view)
    if not settings.allowed_origins:
        return Response(data={"enabled": False})
    origins, headers = list(settings.allowed_origins), list(settings.allowed_headers)
    return Response(data={"enabled": True, "allowed_origins": origins, "allowed_headers": headers})


async def _enable_cors(ctx: HandlerContext, view: StorageView) -> Response:
    origins, headers = ctx.data["allowed_origins"], ctx.data["allowed_headers"]
    if not origins:
        raise InvalidArgument("at least one origin or the wildcard must be provided", field="allowed_origins")
    if "*" in origins and len(origins) > 1:
        raise InvalidArgument(
            "to allow all origins the '*' must be the only value for allowed_origins", field="allowed_origins"
        )
    if not all(map(_ORIGIN.fullmatch, origins)):
        raise InvalidArgument("an origin must have the form https://HOST[:PORT]", field="allowed_origins")
    if not all(map(_HEADER_NAME.fullmatch, headers)):
        raise InvalidArgument("allowed_headers must contain only HTTP header names", field="allowed_headers")
    await _update(
        view, allowed_origins=origins, allowed_headers=tuple(dict.fromkeys((*STANDARD_CORS_HEADERS, *headers)))
    )
    return Response()


async def _disable_cors(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    await _update(view, allowed_origins=(), allowed_headers=())
    return Response()


async def _list_headers(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    audited = (await _load(view)).audited_headers
    return Response(data={"headers": {name: {"hmac": hmac} for name, hmac in sorted(audited.items())}})


async def _read_header(ctx: HandlerContext, view: StorageView) -> Response:
    name = ctx.fields["header"]
    hmac = (await _load(view)).audited_headers.get(name.lower())
    if hmac is None:
        raise InvalidArgument("Could not find header in config", field="header")
    return Response(data={name: {"hmac": hmac}})


async def _audit_header(ctx: HandlerContext, view: StorageView) -> Response:
    # An older leader would reject a forwarded request that carries headers.
    (await view.feature_level()).require(FeatureLevel.V0_3, "auditing request headers")
    name = ctx.fields["header"].lower()
    if not _HEADER_NAME.fullmatch(name):
        raise InvalidArgument("the path must end with an HTTP header name", field="header")
    forced = name in _CREDENTIAL_HEADERS and not ctx.data["hmac"]
    audited = (await _load(view)).audited_headers | {name: ctx.data["hmac"] or forced}
    if len(audited) > AUDITED_HEADERS_MAX:
        raise FailedPrecondition(f"the limit of {AUDITED_HEADERS_MAX} audited headers is reached: remove one first")
    await _update(view, audited_headers=audited)
    return Response(warnings=(f"{name} carries credentials, so the audit log always hashes it",) if forced else ())


async def _remove_header(ctx: HandlerContext, view: StorageView) -> Response:
    audited = dict((await _load(view)).audited_headers)
    if audited.pop(ctx.fields["header"].lower(), None) is not None:
        await _update(view, audited_headers=audited)
    return Response()


_CORS = PathSpec(
    "",
    {
        Operation.READ: OperationSpec(_read_cors, "Read the CORS settings."),
        Operation.UPDATE: OperationSpec(
            _enable_cors,
            "Enable CORS, or replace its settings.",
            {
                "allowed_origins": Texts('Origins whose pages may call the API, or "*" for all.', count_max=256),
                "allowed_headers": Texts("Request headers to allow besides the standard ones.", count_max=64),
                "enable": Boolean("Has no effect, as in Vault: writing the settings enables CORS."),
            },
        ),
        Operation.DELETE: OperationSpec(_disable_cors, "Disable CORS."),
    },
    "Cross-origin resource sharing (CORS), which lets web pages call Vault's API.",
    sudo=True,
)

_HEADERS = PathSpec(
    "",
    {Operation.READ: OperationSpec(_list_headers, "List the audited request headers.")},
    "The request headers that the audit log records.",
    sudo=True,
)

_HEADER = PathSpec(
    "{header}",
    {
        Operation.READ: OperationSpec(_read_header, "Read how a request header is audited."),
        Operation.UPDATE: OperationSpec(
            _audit_header,
            "Record a request header in the audit log.",
            {"hmac": Boolean("Record the HMAC of the header's value instead of the value.", default=False)},
        ),
        Operation.DELETE: OperationSpec(_remove_header, "Stop recording a request header."),
    },
    "A request header that the audit log records.",
    captures={"header": "Name of the request header, in any case."},
    sudo=True,
)

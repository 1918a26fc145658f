"""`sys/config/cors`, `sys/config/auditing/request-headers` and `sys/config/ui/headers`: the shared HTTP settings.

They are in one record, which the gateways consult for every request (`Inspector.get_http_settings`).
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    records,
)
from holdfast.core.plugin.fields import Boolean, Texts
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_PREFIX, _NAME = ROOT.shared("http"), "settings"
SETTINGS_PATH = f"{_PREFIX}/{_NAME}"

AUDITED_HEADERS_MAX = UI_HEADERS_MAX = 64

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
_HEADER_VALUE = re.compile(r"[!-~](?:[ -~]{0,4094}[!-~])?")
_FRAMING_HEADERS = re.compile(
    "connection|content-(?:encoding|length)|keep-alive|proxy-connection|te|transfer-encoding|upgrade"
)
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
    ui_headers: dict[str, tuple[str, ...]] = {}
    """The values of the headers that are added to the web UI's responses, by lower-case name."""
    plugin_headers: tuple[str, ...] = ()
    """The lower-case names of the request headers that a mount has ever passed through to a binary plugin."""


DEFAULT_SETTINGS = HttpSettings()


def decode_settings(record: bytes | None) -> HttpSettings:
    """Decode the record; a missing record means the defaults. Raises BadRecord."""
    return records.decoded(HttpSettings, record) or DEFAULT_SETTINGS


def http_settings_mounts() -> Sequence[SystemMount]:
    """Return the system mounts, which exist only in the root namespace."""
    cors = Paths("cors", _CORS.help, (_CORS,), sole_routes=("",))
    headers = Paths("audited-headers", _HEADERS.help, (_HEADERS, _HEADER), sole_routes=("", "{header}"))
    ui = Paths("ui-headers", _UI_HEADERS.help, (_UI_HEADERS, _UI_HEADER), sole_routes=("", "{header}"))
    return [
        SystemMount("sys/config/ui/headers/", ui, _PREFIX),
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


async def _list_ui_headers(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    if not (headers := (await _load(view)).ui_headers):
        raise NotFound("the web UI has no custom headers")
    return Response(data={"keys": ["-".join(map(str.capitalize, name.split("-"))) for name in sorted(headers)]})


async def _read_ui_header(ctx: HandlerContext, view: StorageView) -> Response:
    values = (await _load(view)).ui_headers.get(ctx.fields["header"].lower())
    if values is None:
        raise NotFound("the web UI has no such custom header")
    return Response(data={"values": list(values)} if ctx.data["multivalue"] else {"value": values[0]})


async def _set_ui_header(ctx: HandlerContext, view: StorageView) -> Response:
    name, values = ctx.fields["header"].lower(), ctx.data["values"]
    if name.startswith("x-vault-"):
        raise InvalidArgument("X-Vault headers cannot be set: choose another name", field="header")
    if not _HEADER_NAME.fullmatch(name) or _FRAMING_HEADERS.fullmatch(name):
        raise InvalidArgument("the path must end with the name of a header that HTTP does not manage", field="header")
    if not values or not all(map(_HEADER_VALUE.fullmatch, values)):
        raise InvalidArgument("header and values must be specified, in printable ASCII", field="values")
    headers = (await _load(view)).ui_headers | {name: values}
    if len(headers) > UI_HEADERS_MAX:
        raise FailedPrecondition(f"the limit of {UI_HEADERS_MAX} custom headers is reached: remove one first")
    await _update(view, ui_headers=headers)
    return Response(warnings=("a sealed node cannot read custom headers, and serves the web UI without them",))


async def _remove_ui_header(ctx: HandlerContext, view: StorageView) -> Response:
    headers = dict((await _load(view)).ui_headers)
    if headers.pop(ctx.fields["header"].lower(), None) is not None:
        await _update(view, ui_headers=headers)
    return Response()


@dataclass(frozen=True, kw_only=True)
class _HeaderValues(Texts):
    """A list of strings. A single string is one value, because header values contain commas."""

    def read(self, value: Any, name: str) -> Any:
        return super().read([value] if isinstance(value, str) else value, name)


_UI_HEADERS = PathSpec(
    "",
    {Operation.LIST: OperationSpec(_list_ui_headers, "List the custom headers.")},
    "The headers that are added to the web UI's responses.",
    sudo=True,
)

_UI_HEADER = PathSpec(
    "{header}",
    {
        Operation.READ: OperationSpec(
            _read_ui_header,
            "Read a custom header.",
            {"multivalue": Boolean("Return all values instead of the first.", default=False, label="Multiple values")},
        ),
        Operation.UPDATE: OperationSpec(
            _set_ui_header,
            "Set a custom header.",
            {
                "values": _HeaderValues(
                    "Values of the header.",
                    count_max=16,
                    distinct=False,
                    value_format=Format.LINES,
                    if_empty=IfEmpty.NOTHING,
                ),
                "multivalue": Boolean("Applies only to reads.", label="Multiple values"),
            },
        ),
        Operation.DELETE: OperationSpec(_remove_ui_header, "Remove a custom header."),
    },
    "A header of the web UI. It does not replace one of the UI's own; a Content-Security-Policy applies in addition.",
    captures={"header": "Name of the response header, in any case."},
    sudo=True,
)

_CORS = PathSpec(
    "",
    {
        Operation.READ: OperationSpec(_read_cors, "Read the CORS settings."),
        Operation.UPDATE: OperationSpec(
            _enable_cors,
            "Enable CORS, or replace its settings.",
            {
                "allowed_origins": Texts(
                    'Origins whose pages may call the API, or "*" for all.', count_max=256, if_empty=IfEmpty.NOTHING
                ),
                "allowed_headers": Texts(
                    "Request headers to allow besides the standard ones.", count_max=64, if_empty=IfEmpty.NOTHING
                ),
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

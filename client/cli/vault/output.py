"""Prints responses as Vault's command does."""

import json
import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.output.errors import NoValue, ReplacementOutput, Screen
from holdfast.client.cli.output.formats import Format, plain, table, to_json, to_yaml
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec
from holdfast.proto.errors import NotFound

if TYPE_CHECKING:
    from holdfast.client.cli.app import App
    from holdfast.client.results import LogicalResponse

Rows = list[tuple[str, object]]

_DURATION_KEY = re.compile(r"(.*_)?(period|ttl|duration)|lease_max|ttl_max")
_AUTH: Mapping[str, object] = {
    "client_token": "",
    "accessor": "",
    "policies": None,
    "token_policies": None,
    "identity_policies": None,
    "metadata": None,
    "orphan": False,
    "entity_id": "",
    "lease_duration": 0,
    "renewable": False,
    "mfa_requirement": None,
}
_WRAP_INFO = {
    "wrapping_token": "token",
    "wrapping_accessor": "accessor",
    "wrapping_token_ttl": "ttl",
    "wrapping_token_creation_time": "creation_time",
    "wrapping_token_creation_path": "creation_path",
    "wrapped_accessor": "wrapped_accessor",
}
_POLICY_LISTS = ("token_policies", "identity_policies", "policies")


def go_text(value: object) -> str:
    """Format a JSON value as Go's %v does."""
    if value is None:
        return "<nil>"
    if isinstance(value, Mapping):
        return f"map[{' '.join(f'{key}:{go_text(value[key])}' for key in sorted(value))}]"
    if isinstance(value, list | tuple):
        return f"[{' '.join(map(go_text, value))}]"
    return value if isinstance(value, str) else json_codec.dumps(value, spaced=True)  # needs no msgspec


def go_duration(seconds: int) -> str:
    """Format seconds as Go does, such as 1h0m0s."""
    minutes, rest = divmod(abs(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    text = f"{hours}h{minutes}m{rest}s" if hours else f"{minutes}m{rest}s" if minutes else f"{rest}s"
    return f"-{text}" if seconds < 0 else text


def short_duration(value: object) -> object:
    """Format seconds without trailing zero units, such as 1h. Any other value is returned unchanged."""
    if type(value) is not int:
        return value
    return re.sub("h0m$", "h", re.sub("m0s$", "m", go_duration(value)))


def go_time(text: str | None) -> str:
    """Format an RFC 3339 time as Go's default, such as 2030-01-02 03:04:05 +0000 UTC."""
    return datetime.fromisoformat(text).strftime("%Y-%m-%d %H:%M:%S %z %Z") if text else "n/a"


def sort_fields(value: Any) -> Any:
    """Return a JSON value with the keys of all its objects sorted."""
    if isinstance(value, Mapping):
        return {key: sort_fields(value[key]) for key in sorted(value)}
    return [sort_fields(item) for item in value] if isinstance(value, list) else value


def columns(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Format a table whose empty cells are n/a."""
    return table(headings, [[go_text(cell).strip() or "n/a" for cell in row] for row in rows])


def key_values(rows: Iterable[tuple[str, object]]) -> str:
    """Format a table of keys and values."""
    return columns(("Key", "Value"), rows)


def data_rows(data: Mapping[str, Any] | None) -> Rows:
    """Return the sorted rows of a response's data."""
    items = sorted((data or {}).items())
    return [(key, short_duration(value) if _DURATION_KEY.fullmatch(key) else value) for key, value in items]


def show(app: App, value: object, text: Callable[[], str]) -> None:
    """Print a value in the selected format. In YAML, all keys are sorted."""
    app.show(sort_fields(value) if app.format is Format.YAML else value, text)


def show_data(app: App, data: Mapping[str, Any]) -> None:
    """Print data that has no envelope."""
    show(app, sort_fields(data), lambda: key_values(data_rows(data)))


def secret_value(response: LogicalResponse) -> dict[str, Any]:
    """Return a response as it appears in JSON."""
    value: dict[str, Any] = {
        "request_id": response.request_id,
        "lease_id": response.lease_id,
        "lease_duration": response.lease_duration_s,
        "renewable": response.renewable,
        "data": sort_fields(response.data),
        "warnings": list(response.warnings) or None,
    }
    if response.auth is not None:
        value["auth"] = {name: response.auth.get(name, default) for name, default in _AUTH.items()}
    if response.wrap_info is not None:
        value["wrap_info"] = {name: response.wrap_info.get(name, "") for name in _WRAP_INFO.values()}
    if mount_type := getattr(response, "body", {}).get("mount_type"):
        value["mount_type"] = mount_type
    return value


def is_empty(response: LogicalResponse) -> bool:
    """Return whether a response has no body."""
    return not (response.request_id or response.data or response.auth or response.warnings)


def show_secret(app: App, response: LogicalResponse, field: str = "", *, done: str = "") -> None:
    """Print a response, or one field of it. `done` is the message for a response without a body."""
    if is_empty(response):
        if done and not field and app.format is Format.TABLE:
            click.echo(done)
    elif field:
        show_field(app, _fields(response), field)
    elif app.format is not Format.TABLE:
        show(app, secret_value(response), str)
    else:
        show_warnings(response)
        if rows := _secret_rows(response):
            click.echo(key_values(rows))


def show_warnings(response: LogicalResponse) -> None:
    """Print a response's warnings to standard error."""
    if response.warnings:
        items = "".join(f"  * {plain(warning)}\n\n" for warning in response.warnings)
        click.echo(f"WARNING! The following warnings were returned from Vault:\n\n{items}", err=True, nl=False)


def show_field(app: App, fields: Mapping[str, object], name: str) -> None:
    """Print one field. A newline follows only in YAML or on a terminal. Raises LocalError if it is absent or null."""
    if (value := fields.get(name)) is None:
        raise LocalError(f'Field "{name}" not present in secret', field="-field")
    text = {Format.TABLE: go_text, Format.JSON: to_json, Format.YAML: to_yaml}[app.format](sort_fields(value))
    has_newline = sys.stdout.isatty() or app.format is Format.YAML
    click.echo(text, nl=has_newline, color=True)  # or click strips escape sequences


def show_keys(app: App, read: Callable[[], LogicalResponse], path: str, *, detailed: bool = False) -> None:
    """Send a list request, and print its keys. Raises NoValue if there are none."""
    try:
        response = read()
    except NotFound:
        response = None
    data = (response.data if response else None) or {}
    if response is not None and app.format is Format.TABLE:
        show_warnings(response)
    if response is None or not data.get("keys"):
        if app.format is Format.JSON:
            click.echo("{}")
        raise NoValue("no keys exist under this path.", path=path)
    keys = sorted(map(str, data["keys"]))
    details = (data.get("key_info") or {}) if detailed else {}
    names = sorted({name for info in details.values() if isinstance(info, dict) for name in info})
    rows = [[key, *(details.get(key, {}).get(name, "") for name in names)] for key in keys]
    show(app, secret_value(response) if detailed else data["keys"], lambda: columns(["Keys", *names], rows))


class WrappedSecret(ReplacementOutput):
    """Replaces a command's output with the wrapping token of its response."""

    def __init__(self, app: App, response: LogicalResponse) -> None:
        super().__init__("the response is wrapped")
        self._app = app
        self.response = response

    def show(self, app: Screen, field: str) -> None:  # noqa: ARG002
        """Print the wrapping token."""
        show_secret(self._app, self.response, field)


def _fields(response: LogicalResponse) -> dict[str, Any]:
    """Return the values that -field selects."""
    data = response.data or {}
    if (auth := response.auth) is not None:
        return data | {
            "token": auth.get("client_token"),
            "token_accessor": auth.get("accessor"),
            "token_duration": auth.get("lease_duration"),
            "token_renewable": auth.get("renewable"),
            **{name: auth.get(name) or [] for name in _POLICY_LISTS},
        }
    if (info := response.wrap_info) is not None:
        return data | {name: info.get(source, "") for name, source in _WRAP_INFO.items()}
    return data | {
        "lease_duration": response.lease_duration_s,
        "lease_id": response.lease_id,
        "request_id": response.request_id,
        "renewable": response.renewable,
        "refresh_interval": response.lease_duration_s,
        "data": data.get("data", data),
        "warnings": list(response.warnings),
    }


def _secret_rows(response: LogicalResponse) -> Rows:
    rows: Rows = []
    duration = short_duration(response.lease_duration_s)
    if response.lease_duration_s > 0 and response.lease_id:
        rows += [("lease_id", response.lease_id), ("lease_duration", duration), ("lease_renewable", response.renewable)]
    elif response.lease_duration_s > 0:
        rows.append(("refresh_interval", duration))
    if response.auth is not None:
        rows += _auth_rows(response.auth)
    if response.wrap_info is not None:
        info = {**response.wrap_info, "creation_time": go_time(response.wrap_info.get("creation_time"))}
        rows += [(f"{name}:", short_duration(info[key])) for name, key in _WRAP_INFO.items() if info.get(key)]
    return rows + data_rows(response.data)


def _auth_rows(auth: Mapping[str, Any]) -> Rows:
    if requirement := auth.get("mfa_requirement"):
        return [("mfa_request_id", requirement["mfa_request_id"])] + [
            (f"mfa_constraint_{name}_{method['type']}_{key}", method[key])
            for name, constraint in requirement["mfa_constraints"].items()
            for method in constraint["any"]
            for key in ("id", "uses_passcode", "name")
            if key in method
        ]
    return [
        ("token", auth.get("client_token", "")),
        ("token_accessor", auth.get("accessor", "")),
        ("token_duration", short_duration(auth["lease_duration"]) if auth.get("lease_duration") else "∞"),
        ("token_renewable", auth.get("renewable", False)),
        *((name, [json.dumps(policy) for policy in auth.get(name) or ()]) for name in _POLICY_LISTS),
        *((f"token_meta_{name}", value) for name, value in sorted((auth.get("metadata") or {}).items())),
    ]

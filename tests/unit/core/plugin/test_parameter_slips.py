"""A slip in any parameter of any route reaches the handler as what the user means, or is rejected before it.

The requests pass the HTTP gateway and the router, and stop there. `tests/simulation/test_request_slips.py` runs the
handlers.
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import pytest
from support.inputs import slips
from support.inputs.slips import Slip
from support.node import declared
from support.node.core_node import CoreNode
from support.node.gateway import vault_raw_response

from holdfast.common.durations import parse_seconds
from holdfast.core.mounts.router import MatchedPath, Router
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import Boolean, Duration, Field, Integer, Object, Operation, Text, Texts
from holdfast.core.plugin.fields import OtherParameters
from holdfast.core.request import Request, Response
from holdfast.proto.errors import InvalidArgument
from holdfast.server.plugins import load

REJECTED: Any = object()
METHODS = {Operation.CREATE: "POST", Operation.UPDATE: "POST", Operation.PATCH: "PATCH"}
NEVER_FAILS_OVER_A_NAME = re.compile(r"login|renew|revoke|destroy|check-in|oidc/|mfa/validate|person-removal/start")
RETENTIONS = re.compile(r".* (delete_version_after|recovery_window)|pki/.* (issuer_|acme_account_)?safety_buffer")
PASSWORDS = re.compile(r"password|bindpass|secret|secret_key|(oidc_)?client_secret")
EXACT_PASSWORDS = re.compile(r"auth/userpass/|pki/|identity/oidc/")
"""Holdfast checks these itself. A userpass login tries both forms, because a stored hash can include a newline."""
NAME_CHARS_MIN = 6
"""A shorter name has too many neighbors that clients send on purpose."""


@dataclass(frozen=True)
class Parameter:
    """A parameter of a write, or a member of one. location: the names that lead to it."""

    path: str
    operation: Operation
    siblings: Mapping[str, Field]
    location: tuple[str, ...]
    field: Field

    def body(self, value: Any, name: str = "") -> dict[str, Any]:
        """Return a valid body with this value, under another name if one is given."""
        return _with_value(self.siblings, self.location, value, name)

    def __str__(self) -> str:
        return f"{self.operation} {self.path} {'.'.join(self.location)}"


def _with_value(fields: Mapping[str, Field], location: tuple[str, ...], value: Any, name: str) -> dict[str, Any]:
    first, *rest = location
    body = {key: valid for key, valid in declared.fitting(fields).items() if key != first}
    if rest:
        return body | {first: _with_value(fields[first].unwrapped().members, tuple(rest), value, name)}
    return body | {name or first: value}


def _walk(fields: Mapping[str, Field], location: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Field]]:
    for name, wrapped in fields.items():
        field = wrapped.unwrapped()
        yield (*location, name), field
        if isinstance(field, Object) and field.members is not None:
            yield from _walk(field.members, (*location, name))


@dataclass(frozen=True)
class Site:
    """A router with every engine and auth method mounted."""

    router: Router
    table: MountTable
    parameters: list[Parameter]

    def having(self, kind: type[Field]) -> list[Parameter]:
        """Return the parameters of a type. Routes that share a declaration count once."""
        chosen = (one for one in self.parameters if isinstance(one.field, kind))
        return list({(id(one.field), one.operation is Operation.PATCH): one for one in chosen}.values())

    def parse(self, parameter: Parameter, request: Request) -> Any:
        """Return what the handler gets for a parameter."""
        found: MatchedPath = self.router.find(self.table, request.path, request.operation, ROOT)
        try:
            value = self.router.resolve(found, request).data
        except InvalidArgument:
            return REJECTED
        for name in parameter.location:
            value = value[name]
        return REJECTED if isinstance(value, InvalidArgument) else value  # the handler raises it if it uses the value

    def send(self, parameter: Parameter, value: Any, *, name: str = "", vault_api: bool = True) -> Any:
        """Return what the handler gets for a value that a gateway has decoded."""
        data = parameter.body(value, name)
        request = Request(operation=parameter.operation, path=parameter.path, data=data, vault_api=vault_api)
        return self.parse(parameter, request)

    async def send_bytes(self, parameter: Parameter, body: bytes, content_type: bytes) -> Any:
        """Return what the handler gets for the body of an HTTP request."""
        received = [REJECTED]

        async def handle(request: Request) -> Response:
            received.append(self.parse(parameter, request))
            return Response()

        headers = ((b"content-type", content_type),)
        await vault_raw_response(handle, METHODS[parameter.operation], parameter.path, body, extra_headers=headers)
        return received[-1]


async def build_site() -> Site:
    plugins = load(())
    engines, methods = ([one.engine for one in plugins if (one.kind == "auth") == is_auth] for is_auth in (False, True))
    node = await CoreNode(engines=engines, methods=methods).bootstrap()
    for plugin in plugins:
        folder = "auth" if plugin.kind == "auth" else "mounts"
        await node.ask("update", f"sys/{folder}/{plugin.type}", {"type": plugin.type})
    parameters = [
        Parameter(re.sub(r"\{.*?\}", "x", mount.path + spec.pattern).rstrip("/"), operation, fields, location, field)
        for mount in await declared.mounted(node, "")
        for spec in mount.specs
        for operation, one in spec.operations.items()
        if operation in METHODS and not one.imports and (fields := one.vault_fields or one.fields)
        for location, field in _walk(fields)
    ]
    return Site(node.core._admission.router, MountTable(await declared.table(node, "")), parameters)


_sites: list[Site] = []


async def get_site() -> Site:
    """Return the site that all tests share. They change nothing."""
    if not _sites:
        _sites.append(await build_site())
    return _sites[0]


def find_accepted(site: Site, kind: type[Field], typed: tuple[Slip, ...]) -> Iterator[tuple[Parameter, Slip, Any]]:
    """Yield each slip that a parameter accepts, with the value that its handler gets."""
    parameters = site.having(kind)
    assert len(parameters) > 20
    for parameter in parameters:
        for slip in typed:
            if (value := site.send(parameter, slip.typed)) is not REJECTED:
                yield parameter, slip, value


def to_seconds(value: Any) -> float:
    """Some handlers get a duration's text, or its seconds and its text."""
    return float(parse_seconds(value) if isinstance(value, str) else value[0] if isinstance(value, tuple) else value)


async def test_duration_is_the_meant_one_or_an_error() -> None:
    site = await get_site()
    accepted = list(find_accepted(site, Duration, slips.DURATIONS))
    assert len(accepted) > 300
    assert not [
        f"{parameter}={slip.typed!r} is {value!r}"
        for parameter, slip, value in accepted
        if not slips.is_meant_duration(to_seconds(value), slip)
    ]


async def test_retention_needs_a_unit_and_a_whole_second() -> None:
    site = await get_site()
    parameters = [one for one in site.having(Duration) if RETENTIONS.fullmatch(f"{one.path} {one.location[-1]}")]
    assert len(parameters) >= 7
    for parameter in parameters:
        assert (site.send(parameter, "30"), site.send(parameter, "30ms")) == (REJECTED, REJECTED), str(parameter)
        assert [site.send(parameter, value) for value in ("30s", "86400")] == [30, 86_400]
        assert site.send(parameter, 30) == (REJECTED if "recovery" in str(parameter) else 30), "as Terraform sends it"


@pytest.mark.parametrize(("kind", "typed"), [(Integer, slips.INTEGERS), (Boolean, slips.BOOLEANS)], ids=["int", "bool"])
async def test_number_or_switch_is_the_meant_one_or_an_error(kind: type[Field], typed: Any) -> None:
    site = await get_site()
    accepted = find_accepted(site, kind, typed)
    assert not [f"{one}={slip.typed!r} is {value!r}" for one, slip, value in accepted if value != slip.meant]


async def test_list_in_json_or_with_a_newline_has_the_meant_entries_or_is_an_error() -> None:
    site = await get_site()

    def find_entries(parameter: Parameter, typed: Any) -> Any:
        value = site.send(parameter, typed)
        return value if value is REJECTED else parameter.field.effective(value)

    wrong = []
    parameters = [one for one in site.having(Texts) if not one.field.verbatim]
    assert len(parameters) > 100
    for parameter in parameters:
        candidates = (
            parameter.field.choices[:2],
            ["a", "b"],
            ["10.0.0.0/8", "10.1.0.0/16"],
            ["https://a", "https://b"],
        )
        entries = next((one for one in candidates if one and site.send(parameter, list(one)) is not REJECTED), None)
        if entries is None:
            continue
        meant, joined = find_entries(parameter, list(entries)), ",".join(entries)
        if find_entries(parameter, joined) == meant:  # otherwise a string is one entry, such as an SQL statement
            typed = (json.dumps(entries), [json.dumps(entries)], f"{joined}\n")
            wrong += [f"{parameter}={one!r}" for one in typed if find_entries(parameter, one) not in (REJECTED, meant)]
    assert not wrong


async def test_pasted_choice_is_the_meant_one_or_an_error() -> None:
    site = await get_site()
    parameters = [one for one in site.having(Text) if one.field.choices]
    assert len(parameters) > 20
    assert not [
        f"{parameter}={slip.typed!r}"
        for parameter in parameters
        for slip in slips.pasted(parameter.field.choices[0], site.send(parameter, parameter.field.choices[0]))
        if site.send(parameter, slip.typed) not in (REJECTED, slip.meant)
    ]


async def test_piped_password_of_another_system_loses_its_newline() -> None:
    site = await get_site()
    parameters = [
        one
        for one in site.having(Text)
        if one.field.secret and PASSWORDS.fullmatch(one.location[-1]) and not EXACT_PASSWORDS.match(one.path)
    ]
    assert len(parameters) > 10
    assert not [
        f"{parameter}={typed!r}"
        for parameter in parameters
        for typed, meant in (("pw\n", "pw"), ("pw\r\n", "pw"), ("pw ", "pw "), ("\n", REJECTED))
        if site.send(parameter, typed) != meant
    ]


async def test_text_in_latin_1_is_the_meant_one_or_an_error() -> None:
    site = await get_site()
    wrong, served = [], 0
    for parameter in site.having(Text):
        json_type = b"application/merge-patch+json" if parameter.operation is Operation.PATCH else b"application/json"
        text = json.dumps(parameter.body("pässword"), ensure_ascii=False)
        meant = await site.send_bytes(parameter, text.encode(), json_type)
        served += meant is not REJECTED
        form = f"{parameter.location[-1]}=p%E4ssword".encode()
        for body, content_type in ((text.encode("latin-1"), json_type), (form, b"application/x-www-form-urlencoded")):
            if (value := await site.send_bytes(parameter, body, content_type)) not in (REJECTED, meant):
                wrong.append(f"{parameter} is {value!a}")
    assert served > 200
    assert not wrong


def _find_sample(site: Site, parameter: Parameter) -> Any:
    """Return a valid value that has an effect, or None."""
    samples = (*getattr(parameter.field, "choices", ()), True, "2h", 3, "10.0.0.0/8", "eA==", {"a": "b"})
    default = parameter.field.default
    return next((one for one in samples if site.send(parameter, one) not in (REJECTED, default)), None)


async def test_misspelled_name_is_an_error() -> None:
    site = await get_site()
    ignored, tried = [], 0
    for parameter in site.having(Field):
        name = parameter.location[-1]
        takes_any_name = any(isinstance(field, OtherParameters) for field in parameter.siblings.values())
        if len(name) < NAME_CHARS_MIN or takes_any_name or NEVER_FAILS_OVER_A_NAME.search(parameter.path):
            continue
        sample = _find_sample(site, parameter)
        for spelling in slips.misspell(name) if sample is not None else ():
            tried += 1
            if spelling not in parameter.siblings and site.send(parameter, sample, name=spelling) is not REJECTED:
                ignored.append(f"{parameter} as {spelling}")
    assert tried > 2000
    assert not ignored

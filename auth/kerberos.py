"""`kerberos`: whoever has a ticket for this service logs in with it (SPNEGO, RFC 4559). Names and meanings are Vault's.

config          the service's key, and what tokens are like
config/ldap     a directory that knows the groups of people; without one, everybody has the policies of config
groups/<name>   what a group may do
seen/<name>     the groups that somebody was in at the last login, which renewals go by
used/<...>      tickets that were shown: each counts once

What clients send is read by MIT's library in a process of its own: see `common/gssapi.py`.
"""

from __future__ import annotations

import base64
import json
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.auth.common.ldap_config import DIRECTORY, directory_of, directory_shown, directory_stays
from holdfast.auth.common.ldap_renewal import account_facts, check_active, groups_now, noted
from holdfast.auth.common.ldap_search import Directory, Person, look_up
from holdfast.auth.common.policy_mappings import POLICIES, Entries, is_plain, policies_of
from holdfast.auth.common.rejections import Refused, check_network, login_path
from holdfast.auth.common.settings import Settings
from holdfast.common import gssapi
from holdfast.core.plugin import (
    Base64,
    Boolean,
    Field,
    HandlerContext,
    Login,
    PathSpec,
    Redacted,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import InvalidArgument, Unavailable

TIMEOUT_S = 5.0

USED_S = 900
"""How long a ticket is remembered: its time may differ from ours by five minutes, in seconds."""

_AT_ONCE = threading.BoundedSemaphore(2)
"""Tickets that are judged at once: each takes a process, and strangers send them."""

_REFUSED = "the ticket is missing or not for this service, has ended, or may not be used from here"

_CONFIG: Mapping[str, Field] = {
    "keytab": Base64("The file with the service's key, in base64.", required=True, secret=True),
    "service_account": Text("Whose key it is, such as HTTP/vault.example.com@EXAMPLE.COM.", required=True),
    "add_group_aliases": Boolean("Whether groups of the directory are external groups here.", default=False),
    "remove_instance_name": Boolean("Whether ada/admin is ada.", default=False),
    **TOKEN_FIELDS,
}
_LOGIN: Mapping[str, Field] = {
    "authorization": Text(
        "Negotiate, and the token in base64; HTTP has it as its header Authorization.", bytes_max=64 * 1024, secret=True
    )
}


class Config(Redacted, frozen=True, kw_only=True):
    """See _CONFIG. realm: of the service. params: of everybody's tokens."""

    format: int = 1
    keytab: bytes
    service_account: str
    realm: str
    add_group_aliases: bool = False
    remove_instance_name: bool = False
    params: TokenParams = TokenParams()


class Groups(msgspec.Struct, frozen=True, kw_only=True):
    """Where groups are known."""

    format: int = 1
    directory: Directory


class KerberosMethod:
    """See the module."""

    help = "Logins with Kerberos tickets."

    kind = "auth"

    period_s = 60.0

    type = "kerberos"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            _GROUPS.spec(),
            *Entries("groups", POLICIES, "What groups of the directory may do.").paths(),
            login_path(_REFUSED, _login, _LOGIN, "Logs in who has a ticket."),
        )

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """See RenewsHolders: by the groups that the directory names now, as far as it can be asked."""
        config, name, known = await _SETTINGS.find(view), metadata.get("user", ""), await _GROUPS.find(view)
        if config is None or metadata.get("realm") != config.realm:  # who has the name there is another
            return None
        groups = await groups_now(ctx, view, name, None if known is None else known.directory, metadata)
        return None if groups is None else await _login_of(view, config, name, groups)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """See Periodic: forget tickets that have ended."""
        names = await view.list("used", limit=_PAGE)
        ended = [name for name in names if int(name.partition("-")[0]) < context.now.timestamp()]
        for name in ended:
            view.delete(f"used/{name}")
        return len(ended) == _PAGE


_PAGE = 1000


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    config = await _SETTINGS.load(view)
    check_network(ctx, config.params)
    scheme, _, text = ctx.data["authorization"].strip().partition(" ")
    try:
        token = base64.b64decode(text, validate=True)
    except ValueError:
        token = b""
    if scheme.lower() != "negotiate" or not token:
        raise Refused("there is no ticket in the request")
    said = await ctx.compute(judged, token, config.keytab, config.service_account)
    if said.problem:
        raise Refused(f"the ticket does not count: {said.problem}")
    name, _, realm = said.who.rpartition("@")
    if realm != config.realm:
        raise Refused("the ticket is of somebody in another realm")
    name = (name.partition("/")[0] if config.remove_instance_name else name).lower()
    if not is_plain(name) or "/" in name:
        raise Refused("the principal is no plain name: see remove_instance_name")
    await _use_up(ctx, view, said.known_by)
    person = await _found(ctx, view, name)
    check_active(ctx, person)
    login = await _login_of(view, config, name, await noted(view, name, person))
    # The principal is canonical, unless the directory says that it is a second name of another principal.
    alias = person.alias.lower() if person.alias.lower() in person.names else name
    others = tuple(one for one in person.names if one != alias)
    return msgspec.structs.replace(login, alias=alias, other_aliases=others, known=account_facts(person))


async def _use_up(ctx: HandlerContext, view: StorageView, known_by: str) -> None:
    """Raise Refused for a ticket that was shown before, on whichever node."""
    ends = (int(ctx.now.timestamp()) // USED_S + 2) * USED_S  # so it is remembered for one to two times USED_S
    for at in (ends, ends - USED_S):
        if await view.get(f"used/{at}-{known_by}") is not None:
            raise Refused("the ticket was shown before: each counts once")
    view.put(f"used/{ends}-{known_by}", b"")


async def _found(ctx: HandlerContext, view: StorageView, name: str) -> Person:
    """What the directory knows of somebody; nothing without one."""
    known = await _GROUPS.find(view)
    if known is None:
        return Person(name, ())
    found: Person | None = await ctx.compute(look_up, known.directory, name)
    if found is None:
        raise Refused("the directory in config/ldap knows nobody of this name")
    return found


async def _login_of(view: StorageView, config: Config, name: str, groups: tuple[str, ...]) -> Login:
    policies = {*config.params.token_policies, *await policies_of(view, groups)}
    login = config.params.login(name, display_name=name, metadata={"user": name, "realm": config.realm})
    shown = groups if config.add_group_aliases else None
    return msgspec.structs.replace(login, policies=tuple(sorted(policies)), groups=shown)


class Judged(msgspec.Struct, frozen=True):
    """who: the principal that a token comes from. known_by: what is the same when its ticket is shown again. problem:
    why there is none."""

    who: str = ""
    known_by: str = ""
    problem: str = ""


def judged(token: bytes, keytab: bytes, service: str) -> Judged:
    """What a token says. Blocks. Raises Unavailable."""
    asked = json.dumps({"token": token.hex(), "keytab": keytab.hex(), "service": service})
    command = [sys.executable, "-I", "-S", gssapi.__file__]
    try:
        with _AT_ONCE:
            ended = subprocess.run(  # noqa: S603  (our own program)
                command, input=asked, env={"KRB5_CONFIG": "/dev/null"},  # it asks nobody
                capture_output=True, text=True, timeout=TIMEOUT_S, check=True,
            )  # fmt: skip
        said = msgspec.json.decode(ended.stdout, type=Judged)
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise Unavailable(f"the ticket could not be judged: {type(error).__name__}") from None
    if gssapi.LIBRARY in said.problem:
        raise Unavailable(said.problem)
    return said


def principals_in(keytab: bytes) -> Sequence[str]:
    """Whose keys a keytab holds (MIT's format 2). Raises InvalidArgument."""
    found, at = [], 2
    try:
        if keytab[:2] != b"\x05\x02":
            raise ValueError
        while at < len(keytab):
            size = int.from_bytes(keytab[at : at + 4], "big", signed=True)
            entry, at = keytab[at + 4 : at + 4 + abs(size)], at + 4 + abs(size)
            if size > 0:
                count, texts, left = int.from_bytes(entry[:2], "big"), [], entry[2:]
                for _ in range(count + 1):  # the realm, and the parts of the name
                    length = int.from_bytes(left[:2], "big")
                    texts.append(left[2 : 2 + length].decode())
                    left = left[2 + length :]
                found.append(f"{'/'.join(texts[1:])}@{texts[0]}")
    except ValueError:
        raise InvalidArgument("keytab is no keytab: give the file in base64", field="keytab") from None
    return found


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    account = ctx.data["service_account"]
    held = [one for one in principals_in(ctx.data["keytab"]) if account in (one, one.rpartition("@")[0])]
    if not held:
        raise InvalidArgument("keytab holds no key of service_account", field="service_account")
    params = (TokenParams() if before is None else before.params).changed(ctx.data)
    return Config(
        keytab=ctx.data["keytab"], service_account=held[0], realm=held[0].rpartition("@")[2], params=params,
        add_group_aliases=bool(ctx.data["add_group_aliases"]),
        remove_instance_name=bool(ctx.data["remove_instance_name"]),
    )  # fmt: skip


def _shown(config: Config) -> dict[str, Any]:
    names = ("service_account", "add_group_aliases", "remove_instance_name")
    return {**{name: getattr(config, name) for name in names}, **config.params.shown()}


async def _directory(ctx: HandlerContext, view: StorageView, before: Groups | None) -> Groups:  # noqa: ARG001
    return Groups(directory=directory_of(ctx.data, None if before is None else before.directory))


_SETTINGS = Settings(Config, _CONFIG, _made, _shown, help="The service's key, and what tokens are like.")
_GROUPS = Settings(
    Groups, DIRECTORY, _directory, lambda groups: directory_shown(groups.directory),
    help="A directory that knows the groups of people.", path="config/ldap",
    stays=lambda groups: directory_stays(groups.directory),
)  # fmt: skip

"""A role: what may be signed, and for whom. With the names and meanings of Vault's. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from holdfast.core.plugin import Boolean, Caller, Duration, Field, Text, Texts
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.identity_templates import filled
from holdfast.engines.ssh.keys import ALGORITHMS, Lengths
from holdfast.proto.errors import InvalidArgument

USER, HOST = "user", "host"
ANY = "*"

KEY_ID = "vault-{{token_display_name}}-{{public_key_hash}}"
"""Vault's, so that whoever reads the logs of sshd finds what they look for."""


class Role(msgspec.Struct, frozen=True, kw_only=True, tag="ca"):
    """What is stored of a role that signs. Durations are in seconds, 0 for what the mount says."""

    format: int = 1
    allow_user_certificates: bool
    allow_host_certificates: bool
    allowed_users: tuple[str, ...]
    allowed_users_template: bool
    default_user: str
    default_user_template: bool
    allowed_domains: tuple[str, ...]
    allowed_domains_template: bool
    allow_bare_domains: bool
    allow_subdomains: bool
    allow_empty_principals: bool
    allow_user_key_ids: bool
    key_id_format: str
    allowed_critical_options: tuple[str, ...]
    default_critical_options: dict[str, str]
    allowed_extensions: tuple[str, ...]
    default_extensions: dict[str, str]
    default_extensions_template: bool
    allowed_user_key_lengths: dict[str, tuple[int, ...]]
    algorithm_signer: str
    ttl: int
    max_ttl: int
    not_before_duration: int


def _flag(text: str) -> Boolean:
    return Boolean(text, default=False)


MEMBERS: Mapping[str, Field] = {
    "allow_user_certificates": _flag("Allow signing user certificates."),
    "allow_host_certificates": _flag("Allow signing host certificates."),
    "allowed_users": Texts("The user names that certificates may contain. * allows all."),
    "allowed_users_template": _flag("Expand identity templates in allowed_users, such as {{identity.entity.name}}."),
    "default_user": Text("The user name for requests that specify none. It must also be allowed."),
    "default_user_template": _flag("Expand identity templates in default_user."),
    "allowed_domains": Texts("The domains that host certificates may contain. * allows all."),
    "allowed_domains_template": _flag("Expand identity templates in allowed_domains."),
    "allow_bare_domains": _flag("Allow the domains in allowed_domains themselves."),
    "allow_subdomains": _flag("Allow subdomains of allowed_domains."),
    "allow_empty_principals": _flag("Allow certificates without principals, which are valid for any user or host."),
    "allow_user_key_ids": _flag("Allow requests to set the key id, which sshd logs."),
    "key_id_format": Text(
        "The template for the key id, with {{token_display_name}}, {{role_name}} and {{public_key_hash}}."
    ),
    "allowed_critical_options": Texts("The critical options that requests may set. If empty, all are allowed."),
    "default_critical_options": Metadata("The critical options for requests that set none.", default={}),
    "allowed_extensions": Texts("The extensions that requests may set. * allows all."),
    "default_extensions": Metadata("The extensions for requests that set none, such as permit-pty.", default={}),
    "default_extensions_template": _flag("Expand identity templates in the values of default_extensions."),
    "allowed_user_key_lengths": Lengths("The allowed key types and lengths. If empty, all are allowed.", default={}),
    "algorithm_signer": Text("The signature algorithm, if the CA has an RSA key.", choices=("default", *ALGORITHMS)),
    "ttl": Duration("The default validity period of certificates.", default=0),
    "max_ttl": Duration("The maximum validity period that a request may specify.", default=0),
    "not_before_duration": Duration("How far to backdate the start of validity, to tolerate clock skew.", default=30),
}


def made(data: Mapping[str, Any]) -> Role:
    """The role that a request describes. Raises InvalidArgument."""
    if not (data["allow_user_certificates"] or data["allow_host_certificates"]):
        raise InvalidArgument(
            "set allow_user_certificates or allow_host_certificates: the role would sign nothing",
            field="allow_user_certificates",
        )
    if 0 < data["max_ttl"] < data["ttl"]:
        raise InvalidArgument("ttl must not be longer than max_ttl", field="ttl")
    role = Role(**{name: data[name] for name in MEMBERS})
    for name, uses, texts in (
        ("allowed_users", role.allowed_users_template, role.allowed_users),
        ("default_user", role.default_user_template, (role.default_user,)),
        ("allowed_domains", role.allowed_domains_template, role.allowed_domains),
        ("default_extensions", role.default_extensions_template, tuple(role.default_extensions.values())),
    ):
        if uses:
            _check_templates(name, texts)
    return role


def principals(role: Role, kind: str, asked: Sequence[str], caller: Caller) -> tuple[str, ...]:
    """Whom a certificate is for; nobody, where the role allows that. Raises InvalidArgument."""
    if kind == HOST:
        allowed, uses, wanted = role.allowed_domains, role.allowed_domains_template, tuple(asked)
    else:
        allowed, uses = role.allowed_users, role.allowed_users_template
        default = _filled([role.default_user], caller, uses=role.default_user_template)
        wanted = tuple(asked) or tuple(filter(None, default))
    if not wanted:
        if role.allow_empty_principals:
            return ()
        raise InvalidArgument(
            "valid_principals is missing: list the users or hosts that the certificate is for", field="valid_principals"
        )
    if ANY not in allowed:
        known = _filled(allowed, caller, uses=uses)
        fits = partial(_is_host_of, role) if kind == HOST else str.__eq__
        if not all(any(fits(name, one) for one in known) for name in wanted):
            raise InvalidArgument("the role does not allow all of these valid_principals", field="valid_principals")
    return tuple(dict.fromkeys(wanted))


def options(role: Role, asked: Mapping[str, str] | None) -> Mapping[str, str]:
    """The critical options of a certificate. Raises InvalidArgument."""
    if not asked:
        return role.default_critical_options
    if role.allowed_critical_options and not asked.keys() <= set(role.allowed_critical_options):
        raise InvalidArgument("the role does not allow all of these critical_options", field="critical_options")
    return asked


def extensions(role: Role, asked: Mapping[str, str] | None, caller: Caller) -> Mapping[str, str]:
    """The extensions of a certificate. Raises InvalidArgument."""
    if asked:
        if ANY not in role.allowed_extensions and not asked.keys() <= set(role.allowed_extensions):
            raise InvalidArgument("the role does not allow all of these extensions", field="extensions")
        return asked
    if not role.default_extensions_template:
        return role.default_extensions
    found = {name: filled(text, caller) for name, text in role.default_extensions.items()}
    return {name: text for name, text in found.items() if text is not None}


def seconds(role: Role, asked: int | None, default_s: int, longest_s: int) -> int:
    """How long a certificate is valid. default_s, longest_s: where the role does not say. Raises InvalidArgument."""
    most = role.max_ttl or longest_s
    if asked and asked > most:
        raise InvalidArgument(f"ttl is longer than the {most} seconds that the role allows", field="ttl")
    return min(asked or role.ttl or default_s, most)


def _is_host_of(role: Role, name: str, domain: str) -> bool:
    return (role.allow_bare_domains and name == domain) or (role.allow_subdomains and name.endswith(f".{domain}"))


def _filled(texts: Sequence[str], caller: Caller, *, uses: bool) -> list[str]:
    """The texts for who asks; those that cannot be filled are left out."""
    return [text for text in (filled(one, caller) if uses else one for one in texts) if text is not None]


def _check_templates(name: str, texts: Sequence[str]) -> None:
    try:
        for text in texts:
            filled(text, Caller())
    except ValueError as error:
        raise InvalidArgument(f"{name}: {error}", field=name) from None

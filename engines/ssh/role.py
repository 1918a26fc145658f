"""SSH CA roles: the allowed principals, options, extensions and TTL. The parameters are Vault's. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any

import msgspec

from holdfast.common.blank_lists import is_blank_list
from holdfast.common.insecure import Risk
from holdfast.core.plugin import Boolean, Caller, Duration, Field, IfEmpty, Text, Texts
from holdfast.core.plugin.declared import Written, parameters, updated
from holdfast.core.plugin.fields import BLANK
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.identity_templates import check_template, expand, expand_list
from holdfast.core.plugin.helpers.unmatchable import unmatchable
from holdfast.engines.ssh.authorities import DEFAULT, ISSUER_REFERENCE
from holdfast.engines.ssh.keys import ALGORITHMS, KEY_TYPES, SHA_1, KeyLengths
from holdfast.proto.errors import InvalidArgument

USER, HOST = "user", "host"
ANY = "*"
_LONE_WILDCARD = "contains * among other entries, where it is not a wildcard: list exact names, or only * to allow all"

_ANY_TEXT = Texts("", verbatim=True)

KEY_ID = "vault-{{token_display_name}}-{{public_key_hash}}"
"""Vault's default key id format, so that existing searches of sshd logs keep working."""


@dataclass(frozen=True, kw_only=True)
class CommaList(Texts):
    """A list that Vault stores as one string. `read` returns that string as written, and `effective` the items.

    items: parses and validates the items. `effective` applies it to stored text, so it must accept a blank list.
    """

    items: Texts = _ANY_TEXT

    def read(self, value: Any, name: str) -> Any:
        if self.check_blank(value, name):
            return value if isinstance(value, str) else ","
        self.check_syntax(value, name)
        items = self.items.read(value, name)
        if any("," in item for item in items):
            return items
        return value if isinstance(value, str) else ",".join(items)

    def effective(self, value: Any) -> Any:
        return BLANK if self.keeps_blank and is_blank_list(value) else self.items.read(value, "")


class Role(msgspec.Struct, frozen=True, kw_only=True, tag="ca"):
    """A stored CA role. Durations are in seconds, and a TTL of 0 selects the mount's setting."""

    format: int = 1
    allow_user_certificates: Annotated[bool, Boolean("Allow signing user certificates.")] = False
    allow_host_certificates: Annotated[bool, Boolean("Allow signing host certificates.")] = False
    allowed_users: Annotated[
        tuple[str, ...],
        CommaList("The user names that certificates may contain. * allows all.", if_empty=IfEmpty.NOTHING),
    ] = ()
    allowed_users_template: Annotated[
        bool, Boolean("Expand identity templates in allowed_users, such as {{identity.entity.name}}.")
    ] = False
    default_user: Annotated[
        str, Text("The user names, separated by commas, for requests that specify none. They must also be allowed.")
    ] = ""
    default_user_template: Annotated[bool, Boolean("Expand identity templates in default_user.")] = False
    allowed_domains: Annotated[
        tuple[str, ...],
        CommaList(
            "The domains that host certificates may contain. * allows all.", prominent=True, if_empty=IfEmpty.NOTHING
        ),
    ] = ()
    allowed_domains_template: Annotated[bool, Boolean("Expand identity templates in allowed_domains.")] = False
    allow_bare_domains: Annotated[bool, Boolean("Allow the domains in allowed_domains themselves.")] = False
    allow_subdomains: Annotated[bool, Boolean("Allow subdomains of allowed_domains.", prominent=True)] = False
    allow_empty_principals: Annotated[
        bool, Boolean("Allow certificates without principals, which are valid for any user or host.")
    ] = False
    allow_user_key_ids: Annotated[bool, Boolean("Allow requests to set the key id, which sshd logs.")] = False
    key_id_format: Annotated[
        str, Text("The template for the key id, with {{token_display_name}}, {{role_name}} and {{public_key_hash}}.")
    ] = ""
    allowed_critical_options: Annotated[
        tuple[str, ...],
        CommaList(
            "The critical options that requests may set. If empty, all are allowed.",
            if_empty=IfEmpty.EVERYTHING,
            keeps_blank=True,
        ),
    ] = ()
    default_critical_options: Annotated[
        dict[str, str], Metadata("The critical options for requests that set none.")
    ] = {}
    allowed_extensions: Annotated[
        tuple[str, ...], CommaList("The extensions that requests may set. * allows all.", if_empty=IfEmpty.NOTHING)
    ] = ()
    default_extensions: Annotated[
        dict[str, str], Metadata("The extensions for requests that set none, such as permit-pty.", restricts=False)
    ] = {}
    default_extensions_template: Annotated[
        bool, Boolean("Expand identity templates in the values of default_extensions.")
    ] = False
    allowed_user_key_lengths: Annotated[
        dict[str, tuple[int, ...]], KeyLengths("The allowed key types and lengths. If empty, all are allowed.")
    ] = {}
    algorithm_signer: Annotated[
        str, Text("The signature algorithm, if the CA has an RSA key.", choices=("default", *ALGORITHMS))
    ] = ""
    ttl: Annotated[int, Duration("The default validity period of certificates.", prominent=True)] = 0
    max_ttl: Annotated[int, Duration("The maximum validity period that a request may specify.", prominent=True)] = 0
    not_before_duration: Annotated[
        int, Duration("How far to backdate the start of validity, to tolerate clock skew.")
    ] = 30
    written: Written = ()
    issuer_ref: str | msgspec.UnsetType = msgspec.UNSET
    """The ID or name of the signing issuer, unless that is the default."""


CA_ROLE_FIELDS: Mapping[str, Field] = {
    **parameters(Role, replaces=True),
    "issuer_ref": Text("The ID or name of the signing issuer.", default=DEFAULT, refers_to=ISSUER_REFERENCE),
}


def role_from_request(data: Mapping[str, Any]) -> Role:
    """Build a CA role from request parameters. Raise InvalidArgument if they are invalid."""
    if not (data["allow_user_certificates"] or data["allow_host_certificates"]):
        raise InvalidArgument(
            "set allow_user_certificates or allow_host_certificates: the role would sign nothing",
            field="allow_user_certificates",
        )
    if 0 < data["max_ttl"] < data["ttl"]:
        raise InvalidArgument("ttl must not be longer than max_ttl", field="ttl")
    role = updated(Role, data)
    return role if data["issuer_ref"] in ("", DEFAULT) else msgspec.structs.replace(role, issuer_ref=data["issuer_ref"])


def risks(role: Role) -> list[Risk]:
    """Return the role's settings that Vault accepts, but that are unwise."""
    return [*unmatchable(check_patterns, role), *signer_risks(role)]


def signer_risks(role: Role) -> list[Risk]:
    """Return a risk if the role signs with SHA-1."""
    problem = f"algorithm_signer={SHA_1} signs with SHA-1, which is insecure, and OpenSSH 8.2 and later reject it"
    return [Risk("algorithm_signer", problem, "use rsa-sha2-256")] if role.algorithm_signer == SHA_1 else []


def check_patterns(role: Role) -> None:
    """Raise InvalidArgument if the role contains a pattern or template that can never match."""
    if not role.allowed_user_key_lengths.keys() <= set(KEY_TYPES):
        raise InvalidArgument(
            f"a key type in allowed_user_key_lengths can never match: use {', '.join(KEY_TYPES)}",
            field="allowed_user_key_lengths",
        )
    check_template("default_user", role.default_user, enabled=role.default_user_template)
    for value in role.default_extensions.values():
        check_template("default_extensions", value, enabled=role.default_extensions_template)
    check_literals("allowed_users", role.allowed_users, templated=role.allowed_users_template)
    check_literals("allowed_extensions", role.allowed_extensions)
    if any(ANY in name or "{{" in name for name in role.allowed_critical_options):
        raise InvalidArgument(
            "allowed_critical_options does not support patterns: list the options, or leave it empty to allow all",
            field="allowed_critical_options",
        )
    if allows_all(role.allowed_domains):
        return
    for domain in role.allowed_domains:
        sample = check_template("allowed_domains", domain, enabled=role.allowed_domains_template)
        if domain == ANY:
            raise InvalidArgument(f"allowed_domains {_LONE_WILDCARD}", field="allowed_domains")
        if ANY in domain:  # OpenSSH accepts wildcard host principals, which can be allowed like any other name
            can_match = role.allow_bare_domains or any(
                _is_host_of(role, domain, other) for other in role.allowed_domains
            )
        else:
            can_match = sample == domain or role.allow_bare_domains or role.allow_subdomains
        if not can_match:
            raise InvalidArgument(
                "an entry of allowed_domains can never match: list domains without *, and set allow_subdomains or"
                " allow_bare_domains",
                field="allowed_domains",
            )


def check_literals(field: str, entries: Sequence[str], *, templated: bool | None = None) -> None:
    """Raise InvalidArgument if a list of exact names contains a glob or an unusable template. `*` alone allows all."""
    for entry in entries:
        check_template(field, entry, enabled=templated)
        if entry == ANY and not allows_all(entries):
            raise InvalidArgument(f"{field} {_LONE_WILDCARD}", field=field)
        if ANY in entry and not allows_all(entries):
            raise InvalidArgument(f"{field} does not support globs: list exact names, or * to allow all", field=field)


def allows_all(entries: Sequence[str]) -> bool:
    """Return whether a list allows every name. As in Vault, `*` is a wildcard only if it is the only entry."""
    return tuple(entries) == (ANY,)


def principals(role: Role, kind: str, asked: Sequence[str], caller: Caller) -> tuple[str, ...]:
    """Return a certificate's principals, possibly none. Raise InvalidArgument if the role does not allow them."""
    if kind == HOST:
        allowed, templated, requested = role.allowed_domains, role.allowed_domains_template, tuple(asked)
    else:
        allowed, templated = role.allowed_users, role.allowed_users_template
        default = [name.strip() for name in role.default_user.split(",") if name.strip()]
        requested = tuple(asked or _expand_templates(default, caller, uses=role.default_user_template))
    if not requested:
        # A default user whose template cannot be expanded must not become a certificate for every user.
        if role.allow_empty_principals and (kind == HOST or not role.default_user):
            return ()
        raise InvalidArgument(
            "valid_principals is missing: list the users or hosts that the certificate is for", field="valid_principals"
        )
    if not allows_all(allowed):
        expanded = _expand_templates(allowed, caller, uses=templated)
        matches = partial(_is_host_of, role) if kind == HOST else str.__eq__
        if not all(any(matches(name, pattern) for pattern in expanded) for name in requested):
            raise InvalidArgument(
                "a name is not a valid value for valid_principals: see allowed_users or allowed_domains in the role",
                field="valid_principals",
            )
    return tuple(dict.fromkeys(requested))


def options(role: Role, requested: Mapping[str, str] | None) -> Mapping[str, str]:
    """Return the requested critical options or the role's defaults. Raise InvalidArgument if any is not allowed."""
    if not requested:
        return role.default_critical_options
    if role.allowed_critical_options and not requested.keys() <= set(role.allowed_critical_options):
        raise InvalidArgument(
            "critical options not on allowed list: see allowed_critical_options in the role", field="critical_options"
        )
    return requested


def extensions(role: Role, requested: Mapping[str, str] | None, caller: Caller) -> Mapping[str, str]:
    """Return the requested extensions or the role's defaults. Raise InvalidArgument if any is not allowed."""
    if requested:
        if not allows_all(role.allowed_extensions) and not requested.keys() <= set(role.allowed_extensions):
            raise InvalidArgument(
                "extensions are not on allowed list: see allowed_extensions in the role", field="extensions"
            )
        return requested
    if not role.default_extensions_template:
        return role.default_extensions
    expanded = {name: expand(text, caller) for name, text in role.default_extensions.items()}
    return {name: text for name, text in expanded.items() if text is not None}


def resolve_ttl(role: Role, requested: int | None, default_s: int, longest_s: int) -> int:
    """Return a certificate's TTL. Raise InvalidArgument if the requested TTL exceeds the maximum.

    default_s, longest_s: the default and maximum TTL if the role sets none.
    """
    max_ttl = role.max_ttl or longest_s
    if requested and requested > max_ttl:
        raise InvalidArgument(f"ttl is larger than maximum allowed: the role allows {max_ttl} seconds", field="ttl")
    return min(requested or role.ttl or default_s, max_ttl)


def _is_host_of(role: Role, name: str, domain: str) -> bool:
    return (role.allow_bare_domains and name == domain) or (role.allow_subdomains and name.endswith(f".{domain}"))


def _expand_templates(texts: Sequence[str], caller: Caller, *, uses: bool) -> list[str]:
    """Expand identity templates for the caller if `uses` is set, omitting those that cannot be expanded."""
    return [name for text in texts for name in (expand_list(text, caller) if uses else [text])]

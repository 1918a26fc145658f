"""Authenticates and looks up LDAP users, over one TLS connection with timeouts. These functions block."""

import importlib
import re
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Annotated, Any, NamedTuple

import msgspec

from holdfast.auth.common import ldap_account, ldap_groups, ldap_ids
from holdfast.common import insecure
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Budget
from holdfast.common.gotemplate.render import Template
from holdfast.common.insecure import Risk
from holdfast.common.tls import describe_failure
from holdfast.core.plugin import Boolean, Integer, Text
from holdfast.core.plugin.forms import Defaulted, Password
from holdfast.core.plugin.helpers.ldap import GROUPS, USERS, LdapEndpoint, connected, translate_failure
from holdfast.core.plugin.helpers.ldap_probe import try_servers
from holdfast.core.plugin.internal.provider_accounts import ReportedAccount
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotAttempted, Rejected, Unavailable, Unreachable

NAMES_MAX = 64
"""How many of an entry's user names are considered: each takes two searches."""

_UPN, _SAM = "userprincipalname", "samaccountname"
_BY_SAM = "(samaccountname={{.Username}})"

WAITS_S = 20
"""The longest timeout of an LDAP request, in seconds."""

_NO = (
    "InvalidCredentials",
    "InappropriateAuthentication",
    "UnwillingToPerform",
    "ConstraintViolation",
    "NoSuchObject",
    "InvalidDNSyntax",
    "InsufficientAccessRights",
)
"""The bind results that mean rejection. A locked or passwordless account must look like an unknown user."""


def _attribute(help_: str) -> Defaulted:
    return Defaulted(help_, pattern="[A-Za-z][A-Za-z0-9-]*", rule="an LDAP attribute name", fallback="cn")


class Directory(LdapEndpoint, frozen=True, kw_only=True):
    """The LDAP configuration. next_bindpass: the password of an unfinished rotation, which may be in effect."""

    binddn: Annotated[
        str,
        Text(
            "DN of the account that searches for users and groups. If empty, searches for users are anonymous.",
            label="Bind DN",
        ),
    ] = ""
    bindpass: Annotated[str, Password("Password of the binddn account.", label="Bind password")] = ""
    next_bindpass: str = ""
    userdn: Annotated[str, Text("Base DN under which to search for users.", label="User DN")] = ""
    userattr: Annotated[
        str, _attribute("Attribute that holds the username and becomes the entity alias. Its values must be unique.")
    ] = "cn"
    userfilter: Annotated[
        str,
        Text(
            "Go template of the user search filter. It can use {{.UserAttr}} and {{.Username}}.",
            bytes_max=4096,
            label="User filter",
        ),
    ] = ""
    discoverdn: Annotated[
        bool, Boolean("Find the user's DN with an anonymous search if binddn is not set.", label="Discover the bind DN")
    ] = False
    upndomain: Annotated[str, Text("Active Directory UPN domain. Users bind as NAME@DOMAIN.", label="UPN domain")] = ""
    groupdn: Annotated[
        str, Text("Base DN under which to search for groups. If empty, users have no LDAP groups.", label="Group DN")
    ] = ""
    groupfilter: Annotated[
        str,
        Text(
            "Go template of the group search filter. It can use {{.UserDN}} and {{.Username}}.",
            bytes_max=4096,
            label="Group filter",
        ),
    ] = ""
    groupattr: Annotated[
        str, _attribute("Attribute that holds a group's name, or its DN as memberOf does. A DN's first CN is the name.")
    ] = "cn"
    max_page_size: Annotated[
        int,
        Integer("Page size for a group search that exceeds the server's size limit. 0 disables paging.", minimum=-1),
    ] = 0
    use_token_groups: Annotated[
        bool,
        Boolean(
            "Read the user's security groups, including nested ones, from Active Directory's tokenGroups attribute."
            " groupdn, groupfilter and groupattr are then not used."
        ),
    ] = False
    anonymous_group_search: Annotated[bool, Boolean("Bind anonymously to search for groups.")] = False
    use_pre111_group_cn_behavior: Annotated[
        bool,
        Boolean(
            "Name a group by the CN of its DN only if the DN spells the attribute CN in upper case.",
            label="Group CN behavior before Vault 1.1.1",
        ),
    ] = False
    enable_samaccountname_login: Annotated[
        bool,
        Boolean("With upndomain and binddn, also find users by sAMAccountName.", label="Enable sAMAccountName login"),
    ] = False
    username_as_alias: Annotated[bool, Boolean("Use the username as the entity alias.")] = False
    case_sensitive_names: Annotated[
        bool, Boolean("Match the names under users/ and groups/ in their exact letter case.")
    ] = False

    def __repr__(self) -> str:
        return "<Directory>"

    @property
    def searches(self) -> bool:
        """Whether the configuration allows searching for a user's entry without that user's password."""
        return self.has_account or self.discoverdn

    @property
    def binds_by_upn(self) -> bool:
        """Whether users bind as NAME@DOMAIN, so that the server and not userfilter decides which account that is."""
        return bool(self.upndomain) and not self.searches

    @property
    def has_account(self) -> bool:
        """Whether there is an account for searches."""
        return bool(self.binddn and self.bindpass)

    @property
    def has_custom_filter(self) -> bool:
        """Whether userfilter differs from the default."""
        return self.userfilter not in ("", USERS)

    @property
    def alias_attribute(self) -> str:
        """The LDAP attribute that identifies a user: `userattr`, in lower case.

        If `upndomain` is set and `userattr` is cn (the default), it is userPrincipalName instead, because in Active
        Directory cn is only a display name.
        """
        attribute = self.userattr.lower()
        return _UPN if self.upndomain and attribute == "cn" else attribute

    @property
    def aliases_by_username(self) -> bool:
        """Whether the entity alias is the name that the user logged in with, although it may differ from `userattr`."""
        return self.username_as_alias and (
            self.has_custom_filter or (bool(self.upndomain) and self.userattr.lower() != "cn")
        )

    def risks(self) -> list[Risk]:
        """Return the insecure settings."""
        if not self.urls():  # nobody can log in
            return []
        risks = super().risks()
        if self.aliases_by_username:
            problem = "with username_as_alias and upndomain or userfilter, a user with two names can get two entities"
            remedy = "enforce MFA by auth method instead of by entity, or set username_as_alias=false"
            risks.append(Risk("username_as_alias", problem, remedy))
        if not self.userdn and (self.use_token_groups or not self.upndomain):
            risks.append(Risk("userdn", "without userdn, most servers find no user", "set it to the users' base DN"))
        if self.case_sensitive_names and not self.searches:
            problem = "with case_sensitive_names and no search, a user can avoid a mapping by typing another case"
            risks.append(Risk("case_sensitive_names", problem, "set binddn and bindpass"))
        return risks

    def check(self) -> None:
        """Raise InvalidArgument for an invalid configuration."""
        super().check()
        _render("userfilter", self.userfilter, {"UserAttr": self.userattr, "Username": "user"})
        _render("groupfilter", self.groupfilter, {"UserDN": "cn=user", "Username": "user"})


class Person(msgspec.Struct, frozen=True):
    """A directory entry that a user name led to.

    alias: the canonical name as the directory spells it; empty if the name that was asked for is all that is known.
    names: the user names, in lower case, that lead to this entry and are no other entry's canonical name.
    problem: why the entry has no usable canonical name; empty if it has one.
    expires: when the account expires, in Unix seconds.
    has_password: whether the search account sees that the entry has a userPassword. The value is never read.
    account: None if the directory shows no ID.
    """

    dn: str
    groups: tuple[str, ...]
    alias: str = ""
    names: tuple[str, ...] = ()
    problem: str = ""
    disabled: bool = False
    expires: float | None = None
    has_password: bool = False
    account: ReportedAccount | None = None


class _Entry(NamedTuple):
    dn: str
    attributes: ldap_account.Attributes


def authenticate_user(directory: Directory, name: str, password: str) -> Person | None:
    """Authenticate a user. Returns None for invalid credentials. Raises Unavailable."""
    if not password:  # many servers treat an empty password as an anonymous bind, which succeeds
        return None
    return _query_with_failover(directory, name, password)


def look_up(directory: Directory, name: str) -> Person | None:
    """Look up a user who has been authenticated in another way. Raises Unavailable."""
    return _query_with_failover(directory, name, None)


def canonical_name(directory: Directory, name: str) -> str:
    """Resolve a user name to its canonical name, or "", before its password is tried. Raises Unavailable."""
    person = _query_with_failover(directory, name, None, alias_only=True)
    return "" if person is None else person.alias.lower()


def _query_with_failover(
    directory: Directory, name: str, password: str | None, *, alias_only: bool = False
) -> Person | None:
    """Query the servers in order until one responds. password: None to skip the user's bind."""
    library = _import_library()
    insecure.enforce(directory.risks())
    urls = directory.preferred_urls()
    failure: Unavailable | None = None
    for number, url in enumerate(urls, 1):
        try:
            return _query_server(library, directory, url, name, password, alias_only=alias_only)
        except _BindRejected:
            raise Rejected("the LDAP server rejected binddn and bindpass: update the configuration") from None
        except (library.LDAPException, OSError) as error:
            if failure is None or isinstance(failure, Unreachable):  # one server's outage hides no other's rejection
                failure = translate_failure(error)
            if number == len(urls):
                raise failure from None
    raise NotAttempted("the LDAP server cannot be reached: url is empty")


def _query_server(
    library: Any, directory: Directory, url: str, typed_name: str, password: str | None, *, alias_only: bool
) -> Person | None:
    name = typed_name.lower()
    with _connected(directory, url) as connection:
        entry = None
        if directory.searches:
            _search_as(library, connection, directory)
            entry = _find(library, connection, directory, name)
            if entry is None:
                return None
            if alias_only:
                return _identify(library, connection, directory, name, entry)
            dn = entry.dn
        elif directory.upndomain:
            dn = f"{name}@{directory.upndomain}"
        else:
            dn = f"{directory.userattr}={_in_dn(library, name)},{directory.userdn}"
        try:
            if password is not None:
                _bind(library, connection, dn, password)
        except tuple(getattr(library, f"LDAP{name}Result") for name in _NO):
            return None
        if directory.has_account:  # the user may lack permission to search for groups
            _search_as(library, connection, directory)
        if entry is None and directory.upndomain and directory.userdn:
            entry = _find(library, connection, directory, name)
            if entry is None:
                return None
        if entry is None:  # the name is part of the DN, so no other name leads to this entry
            account = None if directory.upndomain else _read_account(library, connection, directory, dn)
            return Person(dn, _groups(library, connection, directory, [name, typed_name], dn), account=account)
        return _describe(library, connection, directory, name, entry)


def _connected(directory: Directory, url: str, *, read_only: bool = True) -> AbstractContextManager[Any]:
    timeout_s = min(directory.request_timeout or WAITS_S, WAITS_S)
    return connected(directory, url, timeout_s, binds_user_first=not directory.searches, read_only=read_only)


def try_directory(directory: Directory, until: Deadline) -> None:
    """Connect to every server, and bind as the search account if there is one."""
    try_servers(directory, directory.binddn, directory.bindpass, until)


def set_bind_password(directory: Directory, until: Deadline) -> None:
    """Change the search account's password to `next_bindpass`, and verify it. Raises NothingDone or Unavailable."""
    library = _import_library()
    failure: Unavailable = NotAttempted("the LDAP server cannot be reached: url is empty")
    for url in directory.preferred_urls():
        is_sent = False
        try:
            with _connected(directory, url, read_only=False) as connection:
                if _search_as(library, connection, directory) == directory.next_bindpass:
                    return  # an earlier attempt has set it
                until.remaining_s()
                is_sent, change = True, [(library.MODIFY_REPLACE, [directory.next_bindpass.encode()])]
                try:
                    connection.modify(directory.binddn, {"userPassword": change})
                except library.LDAPInsufficientAccessRightsResult, library.LDAPConstraintViolationResult:
                    message = "the LDAP server rejected the change: check password_policy and the rights of binddn"
                    raise NothingDone(FailedPrecondition(message)) from None
                # Active Directory may store userPassword as an ordinary attribute, and keep the old password.
                _bind(library, connection, directory.binddn, directory.next_bindpass)
                return
        except _BindRejected:
            raise NothingDone(FailedPrecondition("the LDAP server rejected binddn and bindpass")) from None
        except (library.LDAPException, OSError) as error:
            failure = translate_failure(error)
            if is_sent:
                reason = describe_failure(error)
                raise type(failure)(f"the new password is not confirmed ({reason}), so both are kept: retry") from None
    raise NothingDone(failure)


def _import_library() -> Any:
    try:
        return importlib.import_module("holdfast.core.plugin.helpers.ldap_library")
    except ImportError:
        raise NotAttempted(
            "LDAP logins need an optional library: pip install 'holdfast-secrets[ldap]' on every node"
        ) from None


class _BindRejected(Exception):
    """The LDAP server rejected the search account."""


def _bind(library: Any, connection: Any, dn: str, password: str) -> None:
    """Bind, anonymously if `dn` is empty. The password is passed as bytes, because ldap3 would normalize a string."""
    connection.user, connection.password = dn or None, password.encode() or None
    connection.rebind(authentication=library.SIMPLE if dn else library.ANONYMOUS)


def _search_as(library: Any, connection: Any, directory: Directory) -> str:
    """Bind as the search account, or anonymously if there is none, and return the password that worked."""
    dn = directory.binddn if directory.has_account else ""
    for password in filter(None, (directory.bindpass, directory.next_bindpass)) if dn else ("",):
        with suppress(library.LDAPInvalidCredentialsResult):
            _bind(library, connection, dn, password)
            return password
    raise _BindRejected


def _search(
    connection: Any, directory: Directory, base: str, search_filter: str, scope: Any, attributes: Sequence[str]
) -> list[_Entry]:
    """Return up to two entries, which is enough to tell whether a filter is ambiguous."""
    connection.search(base, search_filter, scope, directory.alias_mode, attributes=list(attributes), size_limit=2)
    return [
        _Entry(
            str(entry["dn"]),
            {
                name.lower(): [value.decode(errors="replace") for value in values or ()]
                for name, values in entry["raw_attributes"].items()
            },
        )
        for entry in connection.response or ()
        if entry.get("type") == "searchResEntry"
    ]


def _user_attribute(directory: Directory) -> str:
    return "userPrincipalName" if directory.upndomain else directory.userattr


def _user_filters(directory: Directory) -> list[tuple[str, str]]:
    """List the filter templates that find a user, in order, each with the suffix that the user name gets."""
    suffix = f"@{directory.upndomain}" if directory.upndomain else ""
    configured = (directory.userfilter or USERS, suffix)
    if directory.binds_by_upn:  # Active Directory also binds SAMACCOUNTNAME@DOMAIN
        return list(dict.fromkeys([(USERS, suffix), (_BY_SAM, ""), configured]))
    if directory.upndomain and directory.enable_samaccountname_login and not directory.has_custom_filter:
        return [configured, (_BY_SAM, "")]
    return [configured]


def _name_patterns(directory: Directory) -> list[tuple[str, re.Pattern[str]]]:
    data = {"UserAttr": _user_attribute(directory), "Username": "{{.Username}}"}  # marks where the name appears
    return [
        pattern
        for template, suffix in _user_filters(directory)
        for pattern in ldap_account.name_patterns(_render("userfilter", template, data), suffix)
    ]


def _find(library: Any, connection: Any, directory: Directory, name: str) -> _Entry | None:
    """Return the entry of a user name, or None unless there is exactly one."""
    names = (attribute for attribute, _ in _name_patterns(directory))
    attributes = sorted({directory.alias_attribute, *names, *ldap_account.STATE_ATTRIBUTES})
    for template, suffix in _user_filters(directory):
        search_filter = _filled(library, template, UserAttr=_user_attribute(directory), Username=name + suffix)
        if entries := _search(connection, directory, directory.userdn, search_filter, library.SUBTREE, attributes):
            if len(entries) > 1:
                return None
            if directory.binds_by_upn and not _admits_bound_user(library, connection, directory, name, entries[0]):
                return None
            return entries[0]
    return None


def _admits_bound_user(library: Any, connection: Any, directory: Directory, name: str, entry: _Entry) -> bool:
    """Whether an entry is the account that binds as NAME@DOMAIN, and userfilter matches it under one of its names."""

    def matches(base: str, scope: Any, template: str, username: str) -> list[_Entry]:
        search_filter = _filled(library, template, UserAttr=_user_attribute(directory), Username=username)
        return _search(connection, directory, base, search_filter, scope, [library.NO_ATTRIBUTES])

    principal = f"{name}@{directory.upndomain}"
    account_names = entry.attributes.get(_SAM, ())
    if account_names and principal.lower() not in map(str.lower, entry.attributes.get(_UPN, ())):
        # Active Directory binds the account with this principal name first, even if it is outside userdn.
        domain = ldap_groups.domain_of(entry.dn) or directory.userdn
        if any(owner.dn != entry.dn for owner in matches(domain, library.SUBTREE, USERS, principal)):
            return False
    if not directory.has_custom_filter:
        return True
    usernames = dict.fromkeys((principal, name, *account_names))
    return any(matches(entry.dn, library.BASE, directory.userfilter, username) for username in usernames)


def _alias_suffix(directory: Directory) -> str:
    """Return the suffix that is removed from the user's identifying LDAP attribute to form the entity alias name."""
    return "" if directory.alias_attribute == directory.userattr.lower() else f"@{directory.upndomain}".lower()


def _belongs_to_another(library: Any, connection: Any, directory: Directory, alias: str, dn: str) -> bool:
    """Whether an entry other than `dn` has this canonical name."""
    values = sorted({alias, alias.lower(), alias + _alias_suffix(directory)})
    tests = "".join(f"({directory.alias_attribute}={library.escape_filter_chars(value)})" for value in values)
    entries = _search(connection, directory, directory.userdn, f"(|{tests})", library.SUBTREE, [library.NO_ATTRIBUTES])
    return any(entry.dn != dn for entry in entries)


def _identify(library: Any, connection: Any, directory: Directory, name: str, entry: _Entry) -> Person:
    """Return a `Person` that holds only the LDAP entry's canonical user name, or why it has no usable one."""
    alias = ldap_account.canonical_value(entry.dn, directory.alias_attribute, entry.attributes)
    if (suffix := _alias_suffix(directory)) and alias.lower().endswith(suffix):
        alias = alias[: -len(suffix)]
    if not alias and directory.has_custom_filter:
        return Person(entry.dn, (), problem="the entry has no readable value of userattr")
    if alias and alias.lower() != name and _belongs_to_another(library, connection, directory, alias, entry.dn):
        return Person(entry.dn, (), problem="another entry has the same value of userattr: choose a unique attribute")
    return Person(entry.dn, (), alias=alias)


def _describe(library: Any, connection: Any, directory: Directory, name: str, entry: _Entry) -> Person:
    """Return a user's names, groups and account status. The result is the same for each of the user's names."""
    person = _identify(library, connection, directory, name, entry)

    def is_own(candidate: str) -> bool:
        """Return whether a user name belongs to this LDAP entry and not to another user.

        Users may be able to edit an attribute such as mail: its value must not give them another user's name.
        """
        candidate_entry = entry if candidate == name else _find(library, connection, directory, candidate)
        if candidate_entry is None or candidate_entry.dn != entry.dn:
            return False
        is_alias = candidate == person.alias.lower()
        return is_alias or not _belongs_to_another(library, connection, directory, candidate, entry.dn)

    patterns = _name_patterns(directory)
    candidates = dict.fromkeys((name, *ldap_account.candidate_names(entry.attributes, patterns)))
    names = tuple(filter(is_own, list(candidates)[:NAMES_MAX]))
    spellings = ldap_account.spellings(names, entry.attributes, patterns)
    # Without binddn a login searches as the user and a renewal anonymously, so their results cannot be compared.
    with_password = directory.has_account and _search(
        connection, directory, entry.dn, "(userPassword=*)", library.BASE, [library.NO_ATTRIBUTES]
    )
    account = _read_account(library, connection, directory, entry.dn)
    return msgspec.structs.replace(
        person,
        account=account,
        groups=_groups(library, connection, directory, [name, *names, *spellings], entry.dn),
        names=names,
        disabled=ldap_account.is_disabled(entry.attributes),
        expires=ldap_account.expiry(entry.attributes),
        has_password=bool(with_password),
    )


def _read_account(library: Any, connection: Any, directory: Directory, dn: str) -> ReportedAccount | None:
    return ldap_ids.read_account(library, connection, dn, directory.userdn, _user_attribute(directory))


def _groups(library: Any, connection: Any, directory: Directory, usernames: Sequence[str], dn: str) -> tuple[str, ...]:
    """Return a user's group names. This must be the connection's last search, because it may bind anonymously."""
    if not directory.groupdn and not directory.use_token_groups:
        return ()
    if directory.anonymous_group_search:
        _bind(library, connection, "", "")
    if directory.use_token_groups:
        values = ldap_groups.token_groups(connection, dn)
    else:
        template = directory.groupfilter or GROUPS
        filters = sorted({_filled(library, template, UserDN=dn, Username=name) for name in usernames})
        search_filter = filters[0] if len(filters) == 1 else f"(|{''.join(filters)})"
        values = ldap_groups.search_groups(
            connection,
            directory.groupdn,
            search_filter,
            directory.groupattr,
            user_dn=dn,
            aliases=directory.alias_mode,
            page_size=directory.max_page_size,
        )
    return ldap_groups.group_names(values, upper_case_cn_only=directory.use_pre111_group_cn_behavior)


def _filled(library: Any, template: str, **values: str) -> str:
    """Render a filter. The template sees only escaped values, so a user name cannot add filter syntax."""
    escaped = {name: library.escape_filter_chars(value) for name, value in values.items()}
    return _render("groupfilter" if "UserDN" in values else "userfilter", template, escaped)


def _render(parameter: str, template: str, data: Mapping[str, str]) -> str:
    try:
        return Template(template, {}, strict=True).render(data, Budget.proportional(template, data))
    except TemplateError as error:
        fields = " and ".join(f".{name}" for name in data)
        raise InvalidArgument(
            f"{parameter} is not a valid template: {error.message} (available fields: {fields})", field=parameter
        ) from None


def _in_dn(library: Any, name: str) -> str:
    return str(library.escape_rdn(name))

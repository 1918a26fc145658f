"""The LDAP client, built on ldap3 (the `ldap` extra).

Every call blocks, checks its deadline immediately before sending, and raises NothingDone if it certainly had no effect.
Errors include only the LDAP result name, because the server's message may quote a value.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.common.tls import describe_failure
from holdfast.core.plugin.helpers.http_json import enforce_before_connecting
from holdfast.core.plugin.helpers.ldap import connected, translate_failure
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.side_effects import Deadline, LoginRejected, NothingDone, attempt_all, in_order
from holdfast.engines.ldap.ldif import Step, normalize_dn
from holdfast.engines.ldap.records import Config
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotAttempted, Unreachable

_TIMEOUT_S = 10
"""The maximum timeout for one server, which leaves time to try the next URL."""

_ALREADY_DONE = ("noSuchAttribute", "attributeOrValueExists")
"""The LDAP results that mean that an operation of a revocation has nothing left to change."""

_OUTSIDE_DIRECTORY = ("noSuchObject", "referral", "insufficientAccessRights", "unwillingToPerform")
"""The LDAP results of a search whose base is outside what the server holds or binddn may search."""

_ID_ATTRIBUTES = ("entryUUID", "objectGUID")
"""An entry's permanent ID: the standard attribute (RFC 4530), and Active Directory's."""

_REPLACED = (
    "the entry at the account's DN has another ID, so it may belong to someone else and was kept. If it is the account,"
    " which was exported and imported again, delete it in the directory. Otherwise revoke the lease with -force"
)

_CREATION_ATTRIBUTES = ("createTimestamp", "whenCreated")
"""When an entry was created: the standard attribute (RFC 4512), and Active Directory's."""

_NEWER = (
    "the entry at the account's DN is newer than the lease, so it may belong to someone else and was kept. If it is the"
    " account, delete it in the directory. Otherwise revoke the lease with -force"
)

_COMPONENT = re.compile(r"(?:\\.|[^,\\])+")
_PAIR = re.compile(r"(?:\\.|[^+\\])+")
_ESCAPED = re.compile(r"\\(?=\W)")

_ACTIVE_DIRECTORY = frozenset((b"1.2.840.113556.1.4.800", b"1.2.840.113556.1.4.1851"))
"""The capabilities that Active Directory's Domain Services and Lightweight Directory Services announce."""


class LdapClient:
    """The LDAP operations that the engine uses."""

    def run(self, config: Config, steps: Sequence[Step], until: Deadline) -> dict[str, str]:
        """Apply LDIF operations in order.

        Returns a search filter by normalized DN for each added entry whose permanent ID binddn may read.
        """
        with _connected(config, until) as connection:
            in_order(*(partial(_apply, connection, step, until) for step in steps))
            filters = {normalize_dn(step.dn): _read_id(connection, step.dn) for step in steps if step.how == "add"}
        return {dn: id_filter for dn, id_filter in filters.items() if id_filter}

    def undo(
        self,
        config: Config,
        steps: Sequence[Step],
        until: Deadline,
        id_filters: Mapping[str, str] | None = None,
        created_by: Mapping[str, float] | None = None,
    ) -> list[Step]:
        """Apply the LDIF operations of a revocation, and return those whose entry was not found.

        An operation that has already taken effect is not an error, and a rejected operation does not stop the later
        ones, which may be those that end the account's access.
        id_filters: the result of `run`. An operation follows such an entry if it was moved or renamed, and fails if
            only another entry is found at its DN.
        created_by: for normalized DNs without an ID, a Unix time. An operation fails if its entry was created later.
        """
        missed: list[Step] = []

        def undo(step: Step) -> None:
            id_filter = (id_filters or {}).get(normalize_dn(step.dn))
            latest = (created_by or {}).get(normalize_dn(step.dn))
            if latest is not None and _is_created_after(connection, step.dn, latest):
                raise FailedPrecondition(_NEWER, details=EXPLAINED)
            moved = ""
            if id_filter and (present := _read_id(connection, step.dn)) != id_filter:
                moved = _find_in_domain(connection, config, step.dn, id_filter, until)
                if present and not moved:
                    raise FailedPrecondition(_REPLACED, details=EXPLAINED)
            _undo(connection, msgspec.structs.replace(step, dn=moved or step.dn), missed, until)

        with _connected(config, until) as connection:
            attempt_all(partial(undo, step) for step in steps)
        return missed

    def has_entry(self, config: Config, dns: Sequence[str], until: Deadline) -> bool:
        """Return whether any of these entries exists."""
        with _connected(config, until) as connection:
            return any(_search(connection, dn, "(objectClass=*)", "BASE", 1, ["noSuchObject"]) for dn in dns)

    def has_namesake(self, config: Config, dn: str, until: Deadline, known: Collection[str] = ()) -> bool:
        """Return whether an entry with a DN's first component exists in its domain, or below userdn.

        known: the DNs of entries that do not count.
        """
        from holdfast.core.plugin.helpers.ldap_library import escape_filter_chars

        pairs = (pair.partition("=") for pair in _PAIR.findall(_COMPONENT.findall(normalize_dn(dn))[0]))
        tests = "".join(f"({name}={escape_filter_chars(_ESCAPED.sub('', value))})" for name, _, value in pairs)
        with _connected(config, until) as connection:
            return bool(_find_in_domain(connection, config, dn, f"(&{tests})", until, known))

    def find_first_account(self, config: Config, usernames: Sequence[str], until: Deadline) -> str:
        """Return the first name that matches exactly one account. For a handler, so it raises only a HoldfastError."""
        try:
            with _connected(config, until) as connection:
                for username in usernames:
                    until.remaining_s()
                    with suppress(_NoUniqueAccount):
                        _find_dn(connection, config, username)
                        return username
        except NothingDone as nothing:
            raise nothing.error from None
        raise _NoUniqueAccount().error

    def log_in(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> None:
        """Bind as an account, with one attempt. If `dn` is empty, the account is looked up by username."""
        if not dn:
            try:
                with _connected(config, until) as connection:
                    dn = _find_dn(connection, config, username)
            except LoginRejected as rejected:  # this says nothing about the account's password
                raise NothingDone(rejected.error) from None
        account = msgspec.structs.replace(config, binddn=dn, password=password, next_password="")
        with _connected(account, until, stops_at_rejection=True):
            pass

    def has_password(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> bool:
        """Return whether a login as the account succeeds. For a handler, so it raises only a HoldfastError."""
        try:
            self.log_in(config, username, dn, password, until)
        except LoginRejected:
            return False
        except NothingDone as nothing:
            raise nothing.error from None
        return True

    def set_password(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> None:
        """Set an account's password. If `dn` is empty, the account is looked up by username."""
        with _connected(config, until) as connection:
            dn = dn or _find_dn(connection, config, username)
            until.remaining_s()
            _replace_password(connection, config, dn, password)

    def set_passwords(self, config: Config, passwords: Mapping[str, str], until: Deadline) -> None:
        """Set the passwords of several accounts, by username. Nothing is changed unless all the accounts exist."""

        def replace(dn: str, password: str) -> None:
            until.remaining_s()
            _replace_password(connection, config, dn, password)

        with _connected(config, until) as connection:
            by_dn = {_find_dn(connection, config, username): password for username, password in passwords.items()}
            if len(by_dn) < len(passwords):
                raise NothingDone(FailedPrecondition("two of the names belong to one account: list each account once"))
            in_order(*(partial(replace, dn, password) for dn, password in by_dn.items()))

    def set_own_password(self, config: Config, password: str, until: Deadline) -> None:
        """Set the password of the account that the engine binds as."""
        if "=" in config.binddn:
            self.set_password(config, "", config.binddn, password, until)
            return
        name = config.bind_name  # Active Directory also binds NAME@DOMAIN and DOMAIN\NAME
        account = name.rpartition("\\")[2].partition("@")[0]
        with _connected(config, until) as connection:
            dn = _find_first(connection, config, [("userPrincipalName", name), ("sAMAccountName", account)])
            until.remaining_s()
            _replace_password(connection, config, dn, password)


def _apply(connection: Any, step: Step, until: Deadline) -> None:
    until.remaining_s()
    with _translate_errors():
        if step.how == "add":
            connection.add(step.dn, attributes={name: list(values) for _, name, values in step.changes})
        elif step.how == "delete":
            connection.delete(step.dn)
        else:
            changes: dict[str, list[Any]] = {}
            for how, name, values in step.changes:
                changes.setdefault(name, []).append((f"MODIFY_{how.upper()}", list(values)))
            connection.modify(step.dn, changes)


def _search(
    connection: Any, base: str, search_filter: str, scope: str, limit: int, empty_results: Collection[str]
) -> list[str]:
    """Return the DNs of up to `limit` entries. empty_results: the LDAP results that mean that there are none."""
    try:
        with _translate_errors():
            connection.search(base, search_filter, scope, size_limit=limit)
    except _LdapRejected as error:
        if error.code not in empty_results:
            raise
        return []
    return [entry["dn"] for entry in connection.response or () if entry.get("type") == "searchResEntry"]


def _read_id(connection: Any, dn: str) -> str:
    """Return a search filter for an entry's permanent ID, or "" if it cannot be read. An alias has its own."""
    with suppress(HoldfastError, NothingDone), _translate_errors():
        connection.search(dn, "(objectClass=*)", "BASE", dereference_aliases="NEVER", attributes=_ID_ATTRIBUTES)
        for entry in connection.response or ():
            for name in _ID_ATTRIBUTES:
                if values := entry.get("raw_attributes", {}).get(name):
                    escaped = "".join(f"\\{byte:02x}" for byte in values[0])
                    return f"({name}={escaped})"
    return ""


def _is_created_after(connection: Any, dn: str, time: float) -> bool:
    """Return whether an entry was created after a Unix time. False if the directory does not say when, in UTC."""
    with suppress(HoldfastError, NothingDone), _translate_errors():
        connection.search(dn, "(objectClass=*)", "BASE", dereference_aliases="NEVER", attributes=_CREATION_ATTRIBUTES)
        latest = f"{datetime.fromtimestamp(time, UTC):%Y%m%d%H%M%S}".encode()
        return any(
            value.endswith(b"Z") and value[: len(latest)] > latest
            for entry in connection.response or ()
            for name in _CREATION_ATTRIBUTES
            for value in entry.get("raw_attributes", {}).get(name) or ()
        )
    return False


def _find_in_domain(
    connection: Any, config: Config, dn: str, search_filter: str, until: Deadline, known: Collection[str] = ()
) -> str:
    """Return the DN of a matching entry in a DN's domain or below userdn, or "". known: DNs that do not count."""
    from holdfast.core.plugin.helpers.ldap_library import SUBTREE

    _, *parents = _COMPONENT.findall(normalize_dn(dn))
    domain = next((index for index, parent in enumerate(parents) if parent.startswith("dc=")), len(parents) - 1)
    ancestors = [",".join(parents[start:]) for start in range(domain + 1)]
    ignored = set(map(normalize_dn, known))
    for base in filter(None, dict.fromkeys((*ancestors, normalize_dn(config.userdn)))):
        until.remaining_s()
        for found in _search(connection, base, search_filter, SUBTREE, len(ignored) + 1, _OUTSIDE_DIRECTORY):
            if normalize_dn(found) not in ignored:
                return found
    return ""


def _undo(connection: Any, step: Step, missed: list[Step], until: Deadline) -> None:
    """Apply an operation of a revocation, unless it has already taken effect."""
    try:
        _apply(connection, step, until)
    except _LdapRejected as error:
        if error.code == "noSuchObject":
            missed.append(step)
        elif len(parts := _split(step)) > 1:  # a modification is atomic, so one rejected change prevents the others
            attempt_all(partial(_undo, connection, part, missed, until) for part in parts)
        elif error.code not in _ALREADY_DONE and not (
            error.code == "unwillingToPerform" and _is_removed(connection, step) and _is_active_directory(connection)
        ):
            raise


def _split(step: Step) -> list[Step]:
    """Split an LDAP modify operation into one operation per attribute change, and one per deleted value."""
    return [
        Step(step.dn, step.how, ((how, name, part),))
        for how, name, values in (step.changes if step.how == "modify" else ())
        for part in ([(value,) for value in values] if how == "delete" and values else [values])
    ]


def _is_removed(connection: Any, step: Step) -> bool:
    """Return whether an LDAP operation only deletes one attribute value, and the entry already lacks that value.

    This check is needed because Active Directory returns an unspecific error for removing a user from a group that the
    user is not in. Other directories return that error if they are read-only, and then their copy may be outdated.
    """
    if step.how != "modify" or [(how, len(values)) for how, _, values in step.changes] != [("delete", 1)]:
        return False
    [(_, name, (value,))] = step.changes
    try:
        with _translate_errors():
            return not connection.compare(step.dn, name, value)
    except _LdapRejected as error:
        return error.code == "noSuchAttribute"


def _is_active_directory(connection: Any) -> bool:
    """Return whether the server's root entry identifies it as Active Directory, as Samba's also does."""
    with suppress(_LdapRejected), _translate_errors():
        connection.search("", "(objectClass=*)", "BASE", attributes=["supportedCapabilities"])
        return any(
            _ACTIVE_DIRECTORY.intersection(values or ())
            for entry in connection.response or ()
            for values in entry.get("raw_attributes", {}).values()
        )
    return False


def _replace_password(connection: Any, config: Config, dn: str, password: str) -> None:
    """Replace the password attribute that the configured schema uses."""
    if config.schema == "ad":
        attributes = {"unicodePwd": f'"{password}"'.encode("utf-16-le")}
    elif config.schema == "racf":
        attribute = "racfPassword" if len(password) <= 8 and config.credential_type != "phrase" else "racfPassPhrase"
        attributes = {attribute: password.encode(), "racfAttributes": b"noexpired"}
    else:
        attributes = {"userPassword": password.encode()}
    with _translate_errors():
        connection.modify(dn, {name: [("MODIFY_REPLACE", [value])] for name, value in attributes.items()})


def _find_dn(connection: Any, config: Config, username: str) -> str:
    """Return the DN of the account with this username. Raises NothingDone unless exactly one entry matches."""
    names = [f"{username}@{config.upndomain}", username] if config.upndomain else [username]
    return _find_first(connection, config, [(config.attribute, name) for name in names])


def _find_first(connection: Any, config: Config, tests: Sequence[tuple[str, str]]) -> str:
    """Search for each attribute and value until an entry matches, and return its DN. Raises as `_find_dn` does."""
    from holdfast.core.plugin.helpers.ldap_library import NO_ATTRIBUTES, SUBTREE, escape_filter_chars

    entries = []
    for attribute, value in tests:
        search_filter = f"({attribute}={escape_filter_chars(value)})"
        with _translate_errors():
            connection.search(config.userdn, search_filter, SUBTREE, config.alias_mode, [NO_ATTRIBUTES], size_limit=2)
        entries = [entry["dn"] for entry in connection.response or () if entry.get("type") == "searchResEntry"]
        if entries:
            break
    if len(entries) != 1:
        raise _NoUniqueAccount
    return str(entries[0])


@contextmanager
def _connected(config: Config, until: Deadline, *, stops_at_rejection: bool = False) -> Iterator[Any]:
    """Provide a connection that is bound as binddn, trying each URL and password. Raises NothingDone."""
    try:
        from holdfast.core.plugin.helpers import ldap_library
    except ImportError:
        raise NothingDone(
            FailedPrecondition(
                "ldap3 is not installed on this node: run pip install 'holdfast-secrets[ldap]' on every node"
            )
        ) from None
    enforce_before_connecting(config.risks())
    failure: HoldfastError = NotAttempted("no directory URL is configured")
    for url in config.preferred_urls():
        for password in config.passwords:
            with ExitStack() as stack:
                try:
                    connection = stack.enter_context(_bound(config, url, password, until))
                except ldap_library.LDAPInvalidCredentialsResult:
                    failure = FailedPrecondition("the directory rejected binddn and bindpass: check config")
                    if stops_at_rejection:
                        raise LoginRejected(failure) from None
                    continue
                except (ldap_library.LDAPException, OSError) as error:
                    failure = type(translate_failure(error))(
                        f"the directory cannot be reached ({describe_failure(error)}): check url and that the"
                        " server is running"
                    )
                    break
                yield connection
                return
    raise LoginRejected(failure) if isinstance(failure, FailedPrecondition) else NothingDone(failure)


@contextmanager
def _bound(config: Config, url: str, password: str, until: Deadline) -> Iterator[Any]:
    timeout_s = max(1, int(min(config.request_timeout or _TIMEOUT_S, _TIMEOUT_S, until.remaining_s())))
    # ldap3 would normalize a password that is a string.
    with connected(config, url, timeout_s, user=config.bind_name, password=password.encode()) as connection:
        connection.bind()
        yield connection


class _NoUniqueAccount(NothingDone):
    """A name matches no account, or several."""

    def __init__(self) -> None:
        super().__init__(
            FailedPrecondition(
                "the directory does not have exactly one account with this name: check the name, userdn and"
                " userattr, or give a static role its dn"
            )
        )


class _LdapRejected(NothingDone):
    """The directory rejected the operation. `code` is the LDAP result name."""

    def __init__(self, code: str) -> None:
        remedy = "check the role and the permissions of binddn"
        if code == "referral":
            remedy = "this server is a read-only replica or lacks the entry, so check url and the writable servers"
        super().__init__(FailedPrecondition(f"the directory rejected the operation ({code}): {remedy}"))
        self.code = code


@contextmanager
def _translate_errors() -> Iterator[None]:
    from holdfast.core.plugin.helpers import ldap_library

    try:
        yield
    except ldap_library.LDAPOperationResult as error:
        code = str(error.description or "")
        raise _LdapRejected(code if code.isalnum() else "an unknown result") from None
    except (ldap_library.LDAPException, OSError) as error:
        raise Unreachable(f"the directory did not respond ({type(error).__name__}): check that it is healthy") from None

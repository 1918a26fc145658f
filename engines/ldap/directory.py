"""What the engine does in a directory, by ldap3 (the extra `ldap`).

Every function blocks, asks its deadline right before anything is sent, and raises NothingDone where surely nothing was
done. What the directory says goes nowhere, since it may quote a value: the name of its result says what it is.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from holdfast.common.tls import describe_failure
from holdfast.core.plugin.acting import Deadline, NothingDone, in_order
from holdfast.core.plugin.helpers.ldap import open_connection
from holdfast.engines.ldap.ldif import Step
from holdfast.engines.ldap.records import Config
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable

SCHEMAS = ("openldap", "ad", "racf")

_TIMEOUT_S = 10
"""How long a directory is waited for at most, so that another can be asked."""

_GONE = ("noSuchObject", "noSuchAttribute")
"""What is answered when there is nothing to take away."""


class Directory:
    """A directory, as a configuration says."""

    def run(self, config: Config, steps: Sequence[Step], until: Deadline, *, undoing: bool = False) -> None:
        """Do some steps. undoing: what is gone counts as done."""
        with _connected(config, until) as connection:
            in_order(*(_doing(connection, step, until, undoing=undoing) for step in steps))

    def set_password(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> None:
        """Have an account take a password. dn: looked for by its name when empty."""
        with _connected(config, until) as connection:
            until.remaining_s()
            _set(connection, config, dn or _found(connection, config, username), password)


def _doing(connection: Any, step: Step, until: Deadline, *, undoing: bool) -> Callable[[], None]:
    def do() -> None:
        until.remaining_s()
        try:
            with _explained():
                if step.how == "add":
                    connection.add(step.dn, attributes={name: list(values) for _, name, values in step.changes})
                elif step.how == "delete":
                    connection.delete(step.dn)
                else:
                    changes: dict[str, list[Any]] = {}
                    for how, name, values in step.changes:
                        changes.setdefault(name, []).append((f"MODIFY_{how.upper()}", list(values)))
                    connection.modify(step.dn, changes)
        except _Refused as refused:
            if not undoing or refused.code not in _GONE:
                raise

    return do


def _set(connection: Any, config: Config, dn: str, password: str) -> None:
    """As the kind of directory has it."""
    if config.schema == "ad":
        given = {"unicodePwd": f'"{password}"'.encode("utf-16-le")}
    elif config.schema == "racf":
        attribute = "racfPassword" if len(password) <= 8 else "racfPassPhrase"
        given = {attribute: password.encode(), "racfAttributes": b"noexpired"}
    else:
        given = {"userPassword": password.encode()}
    with _explained():
        connection.modify(dn, {name: [("MODIFY_REPLACE", [value])] for name, value in given.items()})


def _found(connection: Any, config: Config, username: str) -> str:
    """The one entry of this name."""
    from ldap3 import NO_ATTRIBUTES, SUBTREE
    from ldap3.utils.conv import escape_filter_chars

    name = f"{username}@{config.upndomain}" if config.upndomain else username
    asked = f"({config.attribute}={escape_filter_chars(name)})"
    with _explained():
        connection.search(config.userdn, asked, SUBTREE, attributes=[NO_ATTRIBUTES], size_limit=2)
    entries = [one["dn"] for one in connection.response or () if one.get("type") == "searchResEntry"]
    if len(entries) != 1:
        raise NothingDone(
            FailedPrecondition(
                "the directory does not have exactly one account with this name: check userdn and userattr, or"
                " send its dn"
            )
        )
    return str(entries[0])


@contextmanager
def _connected(config: Config, until: Deadline) -> Iterator[Any]:
    """A connection as binddn. Raises NothingDone."""
    try:
        import ldap3
        from ldap3.core import exceptions
    except ImportError:
        raise NothingDone(
            FailedPrecondition(
                "ldap3 is not installed on this node: run pip install 'holdfast-secrets[ldap]' on every node"
            )
        ) from None
    failure: HoldfastError = Unavailable("no directory URL is configured")
    for url in config.urls():
        for password in config.passwords:
            left_s = max(1, int(min(config.request_timeout or _TIMEOUT_S, _TIMEOUT_S, until.remaining_s())))
            server = ldap3.Server(url, get_info=ldap3.NONE, connect_timeout=left_s)
            connection = ldap3.Connection(
                server, config.binddn, password, receive_timeout=left_s, raise_exceptions=True, auto_referrals=False,
                auto_range=False, check_names=False,
            )  # fmt: skip
            try:
                open_connection(connection, config)
                connection.bind()
            except exceptions.LDAPInvalidCredentialsResult:
                _close(connection)
                failure = FailedPrecondition("the directory rejected binddn and bindpass: check config")
                continue
            except (exceptions.LDAPException, OSError) as error:
                _close(connection)
                failure = Unavailable(
                    f"the directory cannot be reached ({describe_failure(error)}): check url and that the"
                    " server is running"
                )
                break
            try:
                yield connection
            finally:
                _close(connection)
            return
    raise NothingDone(failure)


def _close(connection: Any) -> None:
    left = connection.socket
    with suppress(Exception):
        connection.unbind()
    if left is not None:  # which the library leaves open when a connection does not come about
        left.close()


class _Refused(NothingDone):
    """By the directory. code: the name of its result."""

    def __init__(self, code: str) -> None:
        super().__init__(
            FailedPrecondition(
                f"the directory rejected the operation ({code}): check the role and the permissions of binddn"
            )
        )
        self.code = code


@contextmanager
def _explained() -> Iterator[None]:
    from ldap3.core import exceptions

    try:
        yield
    except exceptions.LDAPOperationResult as error:
        code = str(error.description or "")
        raise _Refused(code if code.isalnum() else "an unknown result") from None
    except (exceptions.LDAPException, OSError) as error:
        raise Unavailable(f"the directory did not respond ({type(error).__name__}): check that it is healthy") from None

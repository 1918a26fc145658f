"""Conformance samples for the LDAP engine, with an in-memory fake directory."""

from collections.abc import Mapping, Sequence

import msgspec

from holdfast.core.plugin import Caller
from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.ldap.client import LdapClient
from holdfast.engines.ldap.ldif import Step
from holdfast.engines.ldap.records import Config
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

CREATION = """dn: uid={{.Username}},ou=people,dc=example,dc=com
objectClass: inetOrgPerson
uid: {{.Username}}
cn: {{.Username}}
sn: {{.RoleName}}
userPassword: {{.Password}}
"""
DELETION = """dn: uid={{.Username}},ou=people,dc=example,dc=com
changetype: delete
"""


class FakeDirectory(LdapClient):
    """entries: the DNs."""

    def __init__(self) -> None:
        self.entries: set[str] = set()

    def run(self, config: Config, steps: Sequence[Step], until: Deadline) -> dict[str, str]:
        for step in steps:
            (self.entries.discard if step.how == "delete" else self.entries.add)(step.dn)
        return {}

    def undo(self, config: Config, steps: Sequence[Step], until: Deadline, *_identities: object) -> list[Step]:
        self.run(config, steps, until)
        return []

    def find_first_account(self, config: Config, usernames: Sequence[str], until: Deadline) -> str:
        return usernames[0]

    def has_password(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> bool:
        return False

    def set_password(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> None:
        if username == "nobody":
            raise NothingDone(FailedPrecondition("there is no such account"))

    def set_passwords(self, config: Config, passwords: Mapping[str, str], until: Deadline) -> None:
        """Accept any accounts."""


FAKE = FakeDirectory()

_CONFIG = {"url": "ldaps://ldap.example.com", "binddn": "cn=admin", "bindpass": "s3cr3t-of-admin", "userattr": "uid"}
_ROLE = {"creation_ldif": CREATION, "deletion_ldif": DELETION, "rollback_ldif": DELETION, "default_ttl": "1h"}
_LIBRARY = {"service_account_names": "svc-1,svc-2,svc-3", "ttl": "1h"}

_BORROWER = "an-accessor"
_LENT = {"available": False, "borrower_client_token": _BORROWER}

LDAP_ACCOUNTS = Conformance(
    lambda: LdapEngine(FAKE),
    [
        Sample("read", "config", rejected=NotFound),
        Sample("update", "rotate-root", rejected=FailedPrecondition),
        Sample("update", "config", {**_CONFIG, "url": "http://ldap.example.com"}, rejected=InvalidArgument),
        Sample("update", "config", {**_CONFIG, "binddn": ""}, rejected=InvalidArgument),
        Sample("update", "config", _CONFIG),
        Sample("read", "config", answers={"schema": "openldap", "userattr": "uid", "starttls": False}),
        Sample("list", "role", rejected=NotFound),
        Sample("read", "role/web", rejected=NotFound),
        Sample("update", "role/web", {"creation_ldif": CREATION}, rejected=InvalidArgument),
        Sample("update", "role/web", {**_ROLE, "creation_ldif": "nonsense"}, rejected=InvalidArgument),
        Sample("update", "role/web", {**_ROLE, "username_template": "{{"}, rejected=InvalidArgument),
        Sample("update", "role/web", _ROLE),
        Sample("update", "role/team/db", _ROLE),
        Sample("read", "role/web", answers={"default_ttl": 3600, "deletion_ldif": DELETION}),
        Sample("list", "role", answers={"keys": ["team/", "web"]}),
        Sample("list", "role/team", answers={"keys": ["db"]}),
        Sample("read", "creds/web"),
        Sample("read", "creds/team/db"),
        Sample("read", "creds/none", rejected=NotFound),
        Sample("delete", "role/team/db"),
        Sample("read", "static-role/team/app", rejected=NotFound),
        Sample("read", "static-cred/team/app", rejected=InvalidArgument),
        Sample("update", "static-role/team/app", {"rotation_period": "1h"}, rejected=InvalidArgument),
        Sample("update", "static-role/team/app", {"username": "app", "rotation_period": 1}, rejected=InvalidArgument),
        Sample("update", "static-role/none", {"username": "nobody", "rotation_period": 60},
               rejected=FailedPrecondition),
        Sample("update", "static-role/team/app", {"username": "app", "rotation_period": "1h"}),
        Sample("update", "static-role/twice", {"username": "App", "rotation_period": "1h"}, rejected=InvalidArgument),
        Sample("update", "static-role/team/app", {"rotation_period": "2h"}),
        Sample("read", "static-role/team/app", answers={"username": "app", "rotation_period": 7200}),
        Sample("list", "static-role", answers={"keys": ["team/"]}),
        Sample("update", "rotate-role/team/app"),
        Sample("read", "static-cred/team/app", answers={"username": "app", "ttl": 7199}),
        Sample("delete", "static-role/none"),
        Sample("list", "library", rejected=NotFound),
        Sample("read", "library/team", rejected=NotFound),
        Sample("update", "library/team", {"ttl": "1h"}, rejected=InvalidArgument),
        Sample("update", "library/team", {"service_account_names": "app"}, rejected=InvalidArgument),
        Sample("update", "library/team", _LIBRARY),
        Sample("read", "library/team", answers={"ttl": 3600, "max_ttl": 86_400}),
        Sample("list", "library", answers={"keys": ["team"]}),
        Sample("update", "library/team/check-out", {"ttl": "30m"}, answers={"service_account_name": "svc-1"}),
        Sample("update", "library/team/check-out", answers={"service_account_name": "svc-2"}),
        Sample("read", "library/team/status", answers={"svc-1": _LENT}),
        Sample("delete", "library/team", rejected=FailedPrecondition),
        Sample("update", "library/team/check-in", rejected=InvalidArgument),
        Sample("update", "library/team/check-in", {"service_account_names": "svc-1"}, answers={"check_ins": ["svc-1"]}),
        Sample("update", "library/manage/team/check-in", answers={"check_ins": ["svc-2"]}),
        Sample("delete", "library/team"),
        Sample("update", "rotate-root"),
        Sample("delete", "config"),
        Sample("update", "config", _CONFIG),
    ],
    outside=lambda: set(FAKE.entries),
    context=lambda ctx: msgspec.structs.replace(ctx, caller=Caller(accessor=_BORROWER)),  # who borrowed an account
)  # fmt: skip

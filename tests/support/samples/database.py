"""Conformance samples for the database engine, with an in-memory fake database."""

from collections.abc import Mapping, Sequence

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.driver import Revocation, Target
from holdfast.engines.database.drivers import Connections
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, NotFound


class FakeDriver:
    """Its statements are "make NAME PASSWORD", "set NAME PASSWORD" and "drop NAME"."""

    username_template = "{{.RoleName}}-{{random 12}}"
    renewal, rotation = "", "set {{name}} {{password}}"

    def __init__(self) -> None:
        self.users = {"app": "first", "admin": "s3cr3t-first"}

    def check(self, target: Target) -> None:
        if not target.url:
            raise InvalidArgument("there is no URL", field="connection_url")

    def lacks_tls_mode(self, target: Target) -> bool:
        return False

    def verifies_server(self, target: Target) -> bool:
        return bool(target.tls.ca)

    def hash_password(self, password: str) -> str:
        return f"hash-of-{password}"

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        until.remaining_s()
        for verb, name, *password in (text.split() for text in texts):
            if verb == "drop":
                self.users.pop(name, None)
            elif (name in self.users) != (verb == "set") and self.users.get(name) != password[0]:
                raise NothingDone(FailedPrecondition("the user is there already, or is not there"))
            else:
                [self.users[name]] = password

    async def drop(
        self, target: Target, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        for name, revocation in users.items():
            await self.run(target, revocation.statements or [f"drop {name}"], until)
        return dict.fromkeys(users)


FAKE = FakeDriver()

_CONFIG = {
    "plugin_name": "fake-database-plugin", "connection_url": "fake://{{username}}:{{password}}@db", "username": "admin",
    "password": "s3cr3t-first", "allowed_roles": "read*,app",
}  # fmt: skip
_ROLE = {"db_name": "db", "creation_statements": "make {{name}} {{password}}", "default_ttl": "1h", "max_ttl": "2h"}
_STATIC = {"db_name": "db", "username": "app", "rotation_period": "1h"}

DATABASE = Conformance(
    lambda: DatabaseEngine(Connections({"fake-database-plugin": FAKE})),
    [
        Sample("list", "config", rejected=NotFound),
        Sample("read", "config/db", rejected=NotFound),
        Sample("update", "config/db", {"username": "admin"}, rejected=InvalidArgument),
        Sample("update", "config/db", _CONFIG),
        Sample("update", "config/db", {"verify_connection": False}),
        Sample("read", "config/db", answers={"allowed_roles": ["read*", "app"], "verify_connection": False}),
        Sample("list", "config", answers={"keys": ["db"]}),
        Sample("update", "reset/db"),
        Sample("update", "reload/fake-database-plugin", answers={"connections": ["db"], "count": 1}),
        Sample("update", "reset/none", rejected=InvalidArgument),
        Sample("read", "roles/reader", rejected=NotFound),
        Sample("list", "roles", rejected=NotFound),
        Sample("update", "roles/reader", {"default_ttl": "1h"}, rejected=InvalidArgument),
        Sample("update", "roles/reader", _ROLE),
        Sample("update", "roles/other", _ROLE),
        Sample("read", "roles/reader", answers={"default_ttl": 3600, "renew_statements": []}),
        Sample("list", "roles", answers={"keys": ["other", "reader"]}),
        Sample("read", "creds/reader"),
        Sample("read", "creds/reader"),
        Sample("read", "creds/other", rejected=FailedPrecondition),
        Sample("read", "creds/none", rejected=InvalidArgument),
        Sample("delete", "roles/other"),
        Sample("read", "static-roles/app", rejected=NotFound),
        Sample("list", "static-roles", rejected=NotFound),
        Sample("read", "static-creds/app", rejected=InvalidArgument),
        Sample("update", "static-roles/app", {**_STATIC, "rotation_period": 1}, rejected=InvalidArgument),
        Sample("update", "static-roles/app", {**_STATIC, "rotation_schedule": "0 0 * * *"}, rejected=InvalidArgument),
        Sample("update", "static-roles/app", _STATIC),
        Sample("update", "static-roles/app", {"rotation_schedule": "0 3 * * SAT", "rotation_window": "1h"}),
        Sample("update", "static-roles/app", {"username": "another"}, rejected=InvalidArgument),
        Sample("read", "static-roles/app", answers={"username": "app", "rotation_schedule": "0 3 * * SAT"}),
        Sample("list", "static-roles", answers={"keys": ["app"]}),
        Sample("update", "rotate-role/app"),
        Sample("read", "static-creds/app", answers={"username": "app"}),
        Sample("update", "rotate-root/db"),
        Sample("update", "rotate-root/none", rejected=InvalidArgument),
        Sample("update", "static-roles/later", {**_STATIC, "db_name": "none"}, rejected=InvalidArgument),
        Sample("delete", "static-roles/none"),
        Sample("delete", "config/none"),
    ],
    outside=lambda: dict(FAKE.users),
)  # fmt: skip

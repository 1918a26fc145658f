"""The database engine's usernames, passwords and schedules, without a database."""

import hashlib
import sys
from collections.abc import Sequence
from datetime import UTC, datetime

import msgspec
import pytest
from support.node.engines import database_node
from support.samples.database import FakeDriver

from holdfast.core.plugin.conformance.trial import Randomness
from holdfast.core.plugin.helpers.credentials import schedule, usernames
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.driver import Target, redact_url
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.postgresql import PostgresDriver
from holdfast.engines.database.records import StaticRole
from holdfast.engines.database.statements import render_statements
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

WEDNESDAY = datetime(2026, 12, 23, 13, 35, 41, tzinfo=UTC)


def name(template: str, display_name: str = "userpass-ada", role_name: str = "readonly") -> str:
    return usernames.generate(template, usernames.TemplateData(display_name, role_name, WEDNESDAY, Randomness("name")))


def test_usernames_have_vault_format() -> None:
    made = name(PostgresDriver.username_template)
    assert made.startswith("v-userpass-readonly-")
    assert made.endswith(f"-{WEDNESDAY.timestamp():.0f}")
    assert len(made) == len("v-userpass-readonly-") + 20 + 11


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("app", "app"),
        ("{{.RoleName}}", "readonly"),
        ("{{ .RoleName | uppercase | truncate 4 }}-x", "READ-x"),
        ('{{ printf "%s_%d" (replace "read" "see" .RoleName) 7 }}', "seeonly_7"),
        ("{{ sha256 .RoleName | truncate 8 }}", hashlib.sha256(b"readonly").hexdigest()[:8]),
        ("{{ .DisplayName }}", "Robert---DROP-TABLE"),
        ("{{unix_time}}", str(int(WEDNESDAY.timestamp()))),
    ],
)
def test_username_templates_match_vault(template: str, expected: str) -> None:
    assert name(template, display_name="Robert'; DROP TABLE") == expected


@pytest.mark.parametrize(
    "template",
    ["", "{{", "{{}}", "{{ nonesuch }}", "{{ .Token }}", "{{ (random 5 }}", "{{ random }}", '{{ printf "%x" 1 }}',
     "app", "{{ random 900 }}", "{{ truncate }}", "{{ | }}", "{{ .RoleName ) }}", "{{ unix_time }}"],
)  # fmt: skip
def test_non_unique_username_templates_are_rejected(template: str) -> None:
    with pytest.raises(InvalidArgument, match="username_template"):
        usernames.check(template)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("postgresql://{{username}}:{{password}}@db/x", "postgresql://{{username}}:{{password}}@db/x"),
        ("postgresql://ada:s3:c@ret@db:5432/x", "postgresql://ada:*****@db:5432/x"),
        ("host=db user=ada password=s3cret dbname=x", "host=db user=ada password=***** dbname=x"),
        ("host=db password = 's3 \\' cret' dbname=x", "host=db password = ***** dbname=x"),
        ("postgresql://db/x?user=ada&password=s3cret&sslmode=require", "postgresql://db/x?user=ada&password=*****&sslmode=require"),
        ("ada:s3cret@tcp(db:3306)/", "ada:*****@tcp(db:3306)/"),
        ("{{username}}:{{password}}@tcp(db:3306)/", "{{username}}:{{password}}@tcp(db:3306)/"),
    ],
)  # fmt: skip
def test_a_url_is_shown_without_its_password(url: str, expected: str) -> None:
    assert redact_url(url) == expected


def test_values_that_need_quoting_never_reach_statements() -> None:
    assert render_statements(["GRANT x TO {{name}}; {{other}}"], {"name": "ada"}) == ["GRANT x TO ada; {{other}}"]
    for value in ("a'b", 'a"b', "a\\b", "a`b", "a\nb", ""):
        with pytest.raises(InvalidArgument) as refused:
            render_statements(["{{name}}"], {"name": value})
        assert not value or value not in str(refused.value)


def test_schedules_are_cron_in_utc_with_a_window() -> None:
    weekly = StaticRole(username="app", db_name="db", rotation_schedule="0 0 * * SAT", rotation_window=3600)
    role = msgspec.structs.replace(weekly, rotated=WEDNESDAY.timestamp())
    saturday = datetime(2026, 12, 26, tzinfo=UTC).timestamp()
    assert schedule.change_at(role, WEDNESDAY.timestamp()) == saturday
    assert schedule.change_at(role, saturday + 3600) == saturday
    assert schedule.change_at(role, saturday + 3601) == saturday + 7 * 86_400
    assert schedule.change_at(role, saturday + 7 * 86_400 + 10) == saturday + 7 * 86_400, "due in the next window"
    for wrong in ("nonsense", "0 0 * *", "0 0 30 2 *", "99 * * * *"):
        with pytest.raises(InvalidArgument, match="five-field"):
            schedule.check(wrong)


async def test_missing_driver_error_names_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "psycopg", None)
    monkeypatch.delitem(sys.modules, "holdfast.engines.database.postgresql")
    with pytest.raises(
        FailedPrecondition, match=r"psycopg is not installed.*pip install 'holdfast-secrets\[databases\]'"
    ):
        await Connections().driver("postgresql-database-plugin")


class LostResponseDriver(FakeDriver):
    """answers: whether responses arrive. tried: the passwords of the last login."""

    answers = True
    tried: Sequence[str] = ()

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        self.tried = target.passwords
        await super().run(target, texts, until)
        if not self.answers:
            raise Unavailable("the answer was lost")


async def test_connection_write_after_lost_response_retains_pending_password() -> None:
    driver = LostResponseDriver()
    config = {
        "plugin_name": "fake", "connection_url": "fake://{{username}}:{{password}}@db", "username": "admin",
        "password": "s3cr3t-first", "allowed_roles": "*",
    }  # fmt: skip
    rig = await database_node(Connections({"fake": driver}), db={**config, "verify_connection": False})
    driver.answers = False
    with pytest.raises(Unavailable):
        await rig.ask("update", "database/rotate-root/db")
    driver.answers = True
    config["verify_connection"] = "true"
    await rig.ask("update", "database/config/db", config)
    assert driver.users["admin"] in driver.tried
    await rig.ask("update", "database/config/db", {**config, "username": "another"})
    assert driver.tried == ("s3cr3t-first",)


async def test_static_roles_cannot_share_database_user() -> None:
    config = {"plugin_name": "fake", "connection_url": "db", "username": "admin", "password": "s3cr3t"}
    rig = await database_node(
        Connections({"fake": FakeDriver()}), db={**config, "allowed_roles": "*"}, other={**config, "allowed_roles": "*"}
    )
    role = {"db_name": "db", "username": "app", "rotation_period": "1h"}
    await rig.ask("update", "database/static-roles/first", role)
    with pytest.raises(InvalidArgument, match="delete that one first"):
        await rig.ask("update", "database/static-roles/second", role)
    await rig.ask("update", "database/static-roles/elsewhere", {**role, "db_name": "other"})
    with pytest.raises(InvalidArgument, match="delete that one first"):
        await rig.ask("update", "database/static-roles/elsewhere", {"db_name": "db"})
    await rig.ask("delete", "database/static-roles/first")
    await rig.ask("update", "database/static-roles/elsewhere", {"db_name": "db"})
    await rig.ask("update", "database/static-roles/second", {**role, "db_name": "other"})
    with pytest.raises(InvalidArgument, match="rotate-root"):
        await rig.ask("update", "database/static-roles/root", {**role, "username": "admin"})

"""Four-step secret rotation: intermediate state, failures, schedules and rotators."""

from collections.abc import Sequence
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import ROTATOR_URL, read_app_secret, rotation_node

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.kv.versions import arn_suffix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

DAY_S = 86_400


class FakeDatabases:
    """Users and their passwords. `away` simulates an outage."""

    def __init__(self, **users: str) -> None:
        self.users = users
        self.away = False
        self.urls: list[str] = []

    async def run_as(
        self, plugin_name: str, url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], until: Deadline
    ) -> None:
        name, passwords = user
        self.urls.append(url)
        if self.away:
            raise Unavailable("the database cannot be reached")
        if self.users.get(name) not in passwords:
            raise FailedPrecondition("the database refuses this username or password")
        for text in texts:
            if "ALTER ROLE" in text:
                _, changed, *_, password, _ = text.replace("'", '"').split('"')
                self.users[changed] = password


async def test_old_value_stays_current_until_rotation_finishes() -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": '{"username": "a", "password": "old"}'})
    begun = await rig.ask("update", "secret/rotation/app", {"after_days": 30})
    assert (begun["step"], begun["next_rotation"][:10]) == ("createSecret", "2027-02-14")
    described = await rig.ask("read", "secret/metadata/app", {"details": True})
    assert described["stages"]["AWSPENDING"] == begun["version_id"]
    assert await read_app_secret(rig) == {"username": "a", "password": "old"}
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    new = await read_app_secret(rig)
    assert new["username"] == "a"
    assert len(new["password"]) == 32
    assert (await rig.ask("read", "secret/metadata/app"))["versions"]["2"]["created_by"]["operation"] == "rotate"
    assert await read_app_secret(rig, stage="AWSPREVIOUS") == {"username": "a", "password": "old"}
    shown = await rig.ask("read", "secret/rotation/app")
    assert (shown["step"], shown["next_rotation"][:10]) == ("", "2027-02-14")
    assert "AWSPENDING" not in (await rig.ask("read", "secret/metadata/app", {"details": True}))["stages"]

    await rig.jobs.run_periodic(after_s=29 * DAY_S)
    assert await read_app_secret(rig) == new
    await rig.jobs.run_periodic(after_s=DAY_S)
    await rig.jobs.run_periodic(after_s=10)
    assert await read_app_secret(rig) != new


async def test_failed_step_is_reported_and_retried() -> None:
    databases = FakeDatabases(app="old")
    rig = await rotation_node(databases, type="postgresql", hosts=["db.example"])
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", "host": "db.example"}})
    databases.away = True
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    shown = await rig.ask("read", "secret/rotation/app")
    assert (shown["step"], shown["tries"], shown["problem"]) == ("setSecret", 1, "the database cannot be reached")
    assert (await read_app_secret(rig))["password"] == databases.users["app"] == "old"
    databases.away = False
    await rig.jobs.run_periodic(after_s=30)
    assert (await read_app_secret(rig))["password"] == databases.users["app"] != "old"
    assert set(databases.urls) == {"postgresql://{{username}}:{{password}}@db.example:5432/?sslmode=verify-full"}


async def test_rotation_resumes_after_password_was_set_but_not_stored() -> None:
    databases = FakeDatabases(app="old")
    rig = await rotation_node(databases, type="postgresql", hosts=["*"])
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", "host": "db"}})
    databases.away = True
    begun = await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    pending = await read_app_secret(rig, version_id=begun["version_id"])
    databases.users["app"], databases.away = pending["password"], False
    await rig.jobs.run_periodic(after_s=30)
    assert await read_app_secret(rig) == pending


async def test_alternating_users_keep_previous_value_valid() -> None:
    databases = FakeDatabases(app="old", root="master")
    rig = await rotation_node(databases, type="postgresql", hosts=["db"], admin="admin")
    await rig.ask("update", "secret/data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", "host": "db"}})
    for name in ("app_clone", "app"):
        before = await read_app_secret(rig)
        await rig.ask("update", "secret/rotation/app")
        await rig.jobs.run_periodic(after_s=70)
        after = await read_app_secret(rig)
        assert after["username"] == name
        assert databases.users[name] == after["password"]
        assert databases.users[before["username"]] == before["password"]


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ({"username": "app", "password": "old", "host": "elsewhere"}, "hosts"),
        ({"username": "app", "password": "old", "host": "db/x?host=elsewhere"}, "hosts"),
        ({"username": 'a"; DROP', "password": "old", "host": "db"}, "username"),
        ({"username": "app", "password": "old", "host": "db", "dbname": "x?host=elsewhere"}, "dbname"),
        ({"username": "app", "password": "old", "host": "db", "port": "1@elsewhere"}, "port"),
        ({"username": "app", "password": "old", "host": "db", "port": "1" * 5000}, "port"),
        ({"password": "old"}, "username"),
    ],
)
async def test_rotation_contacts_only_rotator_hosts(value: dict[str, Any], problem: str) -> None:
    databases = FakeDatabases(app="old")
    rig = await rotation_node(databases, type="postgresql", hosts=["db"])
    await rig.ask("update", "secret/data/app", {"data": value})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    assert problem in (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert not databases.urls


@pytest.mark.parametrize(
    ("current", "pending"),
    [
        ("app", {"username": "app_clone", "password": "x'; ALTER ROLE app SUPERUSER; --"}),
        ("app", {"username": "other", "password": "chosen"}),
        ("root", {"username": "root_clone", "password": "chosen"}),
        ("root_clone", {"username": "root", "password": "chosen"}),
    ],
)
async def test_secret_writer_cannot_misuse_admin_credentials(current: str, pending: dict[str, Any]) -> None:
    databases = FakeDatabases(app="old", root="master", other="theirs")
    rig = await rotation_node(databases, type="postgresql", hosts=["db"], admin="admin")
    await rig.ask("update", "secret/data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "secret/data/app", {"data": {"username": current, "password": "old", "host": "db"}})
    begun = await rig.ask("update", "secret/rotation/app")
    written = {"data": {**pending, "host": "db"}, "version_id": begun["version_id"], "stages": ["AWSPENDING"]}
    await rig.ask("update", "secret/data/app", written)
    await rig.jobs.run_periodic(after_s=70)
    assert "pending version" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert not databases.urls


async def test_rotator_receives_no_other_secret() -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": "old"})
    arn = "arn:aws:secretsmanager:us-west-2:000000000000:secret:"
    for name in ("other", f"{arn}other-abcdef", f"{arn}app-abcdef"):
        with pytest.raises(InvalidArgument, match="known_as"):
            await rig.ask("update", "secret/rotation/app", {"known_as": name})
    secret_id = (await rig.ask("read", "secret/metadata/app", {"details": True}))["id"]
    await rig.ask("update", "secret/rotation/app", {"known_as": f"{arn}app-{arn_suffix(secret_id)}"})


async def test_cloning_user_requires_its_password() -> None:
    databases = FakeDatabases(other="theirs", root="master")
    rig = await rotation_node(databases, type="postgresql", hosts=["db"], admin="admin")
    await rig.ask("update", "secret/data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "other", "password": "guessed", "host": "db"}})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=70)
    assert "refuses" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert databases.users == {"other": "theirs", "root": "master"}


@pytest.mark.parametrize(
    ("location", "rotates"),
    [
        ({"host": "db-test"}, False),
        ({"host": "db-prod", "port": 5433}, False),
        ({"host": "db-prod", "port": "5432", "dbname": "billing"}, True),
    ],
)
async def test_a_password_is_verified_on_the_administrators_server(location: dict[str, Any], rotates: bool) -> None:
    databases = FakeDatabases(app="old", root="master")
    rig = await rotation_node(databases, type="postgresql", hosts=["db-*"], admin="admin")
    await rig.ask(
        "update", "secret/data/admin", {"data": {"username": "root", "password": "master", "host": "db-prod"}}
    )
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", **location}})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=70)
    assert ("app_clone" in databases.users) is rotates
    assert (
        "differs from the administrator's" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    ) is not rotates


async def test_a_pending_value_cannot_send_the_current_password_to_another_server() -> None:
    databases = FakeDatabases(app="old")
    rig = await rotation_node(databases, type="postgresql", hosts=["db-*"])
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", "host": "db-prod"}})
    begun = await rig.ask("update", "secret/rotation/app")
    pending = {"username": "app", "password": "chosen", "host": "db-test"}
    await rig.ask(
        "update", "secret/data/app", {"data": pending, "version_id": begun["version_id"], "stages": ["AWSPENDING"]}
    )
    await rig.jobs.run_periodic(after_s=70)
    assert "host or port differs" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert not databases.urls


async def test_cancelled_rotation_restarts_without_pending_version() -> None:
    databases = FakeDatabases()
    rig = await rotation_node(databases, type="postgresql", hosts=["db"])
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", "host": "db"}})
    begun = await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    assert (await rig.ask("delete", "secret/rotation/app"))["version_id"] == begun["version_id"]
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "secret/rotation/app")
    await rig.ask("update", "secret/stages/app", {"stage": "AWSPENDING", "remove_from": begun["version_id"]})
    await rig.ask("update", "secret/rotation/app")


@pytest.mark.parametrize(
    ("schedule", "next_one"),
    [
        ("rate(12 hours)", "2027-01-15T20:00"),
        ("rate(1 day)", "2027-01-16T08:00"),
        ("cron(0 16 1,15 * ? *)", "2027-01-15T16:00"),
        ("cron(0 8 ? * 7 *)", "2027-01-16T08:00"),  # Saturday
        ("cron(0 8 ? * SUN-TUE *)", "2027-01-17T08:00"),
    ],
)
async def test_schedule_expressions_match_aws(schedule: str, next_one: str) -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": "a"})
    await rig.ask("update", "secret/rotation/app", {"schedule": schedule, "immediately": False})
    assert (await rig.ask("read", "secret/rotation/app"))["next_rotation"][:16] == next_one


@pytest.mark.parametrize("schedule", ["rate(3 hours)", "cron(0 8 * * *)", "daily", "cron(0 8 ? * 9 *)"])
async def test_invalid_schedule_is_rejected(schedule: str) -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": "a"})
    with pytest.raises(InvalidArgument):
        await rig.ask("update", "secret/rotation/app", {"schedule": schedule})


async def start_during_outage(databases: FakeDatabases, admin: str = "") -> CoreNode:
    """Return a node whose rotation of `secret/app` has a pending version, and will be retried."""
    rig = await rotation_node(databases, type="postgresql", hosts=["db*"], admin=admin)
    await rig.ask("update", "secret/data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "app", "password": "old", "host": "db", "k": 1}})
    databases.away = True
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    databases.away = False
    return rig


@pytest.mark.parametrize("admin", ["", "admin"])
@pytest.mark.parametrize("was_set", [False, True])
async def test_rotation_keeps_a_write_that_follows_its_pending_version(admin: str, was_set: bool) -> None:
    databases = FakeDatabases(app="old", root="master")
    rig = await start_during_outage(databases, admin)
    pending = await read_app_secret(rig, stage="AWSPENDING")
    if was_set:
        databases.users[pending["username"]] = pending["password"]
    await rig.ask("patch", "secret/data/app", {"data": {"k": 2}})
    await rig.jobs.run_periodic(after_s=30)
    value = await read_app_secret(rig)
    assert value["k"] == 2
    assert value["password"] == databases.users[value["username"]] != "old"
    assert "AWSPENDING" not in (await rig.ask("read", "secret/metadata/app", {"details": True}))["stages"]


@pytest.mark.parametrize("change", [{"username": "other"}, {"host": "db-2"}, {"port": 5433}])
async def test_rotation_follows_a_change_of_account_with_another_password(change: dict[str, Any]) -> None:
    databases = FakeDatabases(app="old", other="old")
    rig = await start_during_outage(databases)
    pending = await read_app_secret(rig, stage="AWSPENDING")
    await rig.ask("patch", "secret/data/app", {"data": change})
    await rig.jobs.run_periodic(after_s=30)
    value = await read_app_secret(rig)
    assert value | change == value
    assert value["password"] == databases.users[value["username"]]
    assert value["password"] not in ("old", pending["password"])


async def test_deleted_pending_version_does_not_become_current() -> None:
    databases = FakeDatabases(app="old")
    rig = await start_during_outage(databases)
    await rig.ask("update", "secret/delete/app", {"versions": [2]})
    await rig.jobs.run_periodic(after_s=30)
    assert "pending version is deleted" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert (await read_app_secret(rig))["password"] == databases.users["app"] == "old"


async def test_request_that_is_repeated_after_its_rotation_does_not_block_the_next() -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": "old"})
    for letter, current in (("a", 2), ("a", 2), ("b", 3), ("a", 3), ("c", 4)):
        started = await rig.ask("update", "secret/rotation/app", {"version_id": letter * 32})
        assert started["version_id"] == letter * 32
        await rig.jobs.run_periodic(after_s=10)
        assert (await rig.ask("read", "secret/metadata/app"))["current_version"] == current


async def test_cancelled_rotation_that_is_resumed_by_its_id_does_not_block_the_next() -> None:
    rig = await start_during_outage(FakeDatabases(app="old"))
    version_id = (await rig.ask("delete", "secret/rotation/app"))["version_id"]
    await rig.ask("update", "secret/stages/app", {"stage": "AWSPENDING", "remove_from": version_id})
    await rig.ask("update", "secret/rotation/app", {"version_id": version_id})
    await rig.jobs.run_periodic(after_s=10)
    assert (await read_app_secret(rig))["password"] != "old"
    await rig.ask("update", "secret/rotation/app")


async def upgraded_node(databases: FakeDatabases) -> CoreNode:
    """Return a node whose secrets `old/app` and `old/admin` were last written before versioning was enabled."""
    rig = await rotation_node(databases)
    await rig.ask("update", "sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    await rig.ask("update", "old/admin", {"username": "root", "password": "master", "host": "db"})
    await rig.ask("update", "old/app", {"username": "app", "password": "old", "host": "db"})
    await rig.ask("update", "sys/mounts/old/tune", {"options": {"version": "2"}})
    await rig.ask(
        "update",
        "old/rotators/default",
        {"type": "postgresql", "connection_url": ROTATOR_URL, "hosts": ["db"], "admin": "admin"},
    )
    return rig


async def test_administrator_secret_may_be_from_kv_version_1() -> None:
    databases = FakeDatabases(app="old", root="master")
    rig = await upgraded_node(databases)
    await rig.ask("update", "old/rotation/app")
    await rig.jobs.run_periodic(after_s=70)
    assert (await rig.ask("read", "old/rotation/app"))["problem"] == ""
    assert (await rig.ask("read", "old/data/app"))["data"]["password"] == databases.users["app_clone"]


async def test_rotator_receives_no_other_secret_from_kv_version_1() -> None:
    rig = await upgraded_node(FakeDatabases())
    arn = "arn:aws:secretsmanager:us-west-2:000000000000:secret:"
    await rig.ask("update", "old/rotation/app", {"known_as": f"{arn}app-{arn_suffix('')}", "immediately": False})
    with pytest.raises(InvalidArgument, match="known_as"):
        await rig.ask("update", "old/rotation/app", {"known_as": f"{arn}admin-{arn_suffix('')}"})


async def test_binary_value_is_not_rotated_into_text() -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": "old"})
    await rig.ask("update", "secret/rotation/app", {"after_days": 1, "immediately": False})
    await rig.ask("update", "secret/data/app", {"binary": "AAE="})
    await rig.jobs.run_periodic(after_s=DAY_S + 20)
    assert "binary" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    with pytest.raises(FailedPrecondition, match="binary"):
        await rig.ask("update", "secret/rotation/app")


async def test_rotation_keeps_the_content_type() -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"text": "old", "content_type": "text/plain"})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    versions = (await rig.ask("read", "secret/metadata/app", {"details": True}))["versions"]
    assert [version["content_type"] for version in versions] == ["text/plain"] * 2

"""Rotation in its four steps: what is stored and served meanwhile, failures, schedules, and who rotates."""

from collections.abc import Sequence
from typing import Any

import pytest
from support.rotation_rig import RotationRig

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.kv.versions import arn_suffix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

DAY_S = 86_400


class FakeDatabases:
    """Users and their passwords; `away` while it cannot be reached."""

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
    rig = RotationRig()
    await rig.start()
    await rig.ask("update", "data/app", {"text": '{"username": "a", "password": "old"}'})
    begun = await rig.ask("update", "rotation/app", {"after_days": 30})
    assert (begun["step"], begun["next_rotation"][:10]) == ("createSecret", "2027-02-14")
    described = await rig.ask("read", "metadata/app", {"details": True})
    assert described["stages"]["AWSPENDING"] == begun["version_id"]
    assert await rig.value() == {"username": "a", "password": "old"}
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "rotation/app")
    await rig.passes()
    new = await rig.value()
    assert new["username"] == "a"
    assert len(new["password"]) == 32
    assert (await rig.ask("read", "metadata/app"))["versions"]["2"]["created_by"]["operation"] == "rotate"
    assert await rig.value(stage="AWSPREVIOUS") == {"username": "a", "password": "old"}
    shown = await rig.ask("read", "rotation/app")
    assert (shown["step"], shown["next_rotation"][:10]) == ("", "2027-02-14")
    assert "AWSPENDING" not in (await rig.ask("read", "metadata/app", {"details": True}))["stages"]

    await rig.passes(29 * DAY_S)
    assert await rig.value() == new
    await rig.passes(DAY_S)
    await rig.passes()
    assert await rig.value() != new


async def test_failed_step_is_reported_and_retried() -> None:
    databases = FakeDatabases(app="old")
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db.example"])
    await rig.ask("update", "data/app", {"data": {"username": "app", "password": "old", "host": "db.example"}})
    databases.away = True
    await rig.ask("update", "rotation/app")
    await rig.passes()
    shown = await rig.ask("read", "rotation/app")
    assert (shown["step"], shown["tries"], shown["problem"]) == ("setSecret", 1, "the database cannot be reached")
    assert (await rig.value())["password"] == databases.users["app"] == "old"
    databases.away = False
    await rig.passes(30)
    assert (await rig.value())["password"] == databases.users["app"] != "old"
    assert set(databases.urls) == {"postgresql://{{username}}:{{password}}@db.example:5432/"}


async def test_rotation_resumes_after_password_was_set_but_not_stored() -> None:
    databases = FakeDatabases(app="old")
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["*"])
    await rig.ask("update", "data/app", {"data": {"username": "app", "password": "old", "host": "db"}})
    databases.away = True
    begun = await rig.ask("update", "rotation/app")
    await rig.passes()
    pending = await rig.value(version_id=begun["version_id"])
    databases.users["app"], databases.away = pending["password"], False
    await rig.passes(30)
    assert await rig.value() == pending


async def test_alternating_users_keep_previous_value_valid() -> None:
    databases = FakeDatabases(app="old", root="master")
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db"], admin="admin")
    await rig.ask("update", "data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "data/app", {"data": {"username": "app", "password": "old", "host": "db"}})
    for name in ("app_clone", "app"):
        before = await rig.value()
        await rig.ask("update", "rotation/app")
        await rig.passes(70)
        after = await rig.value()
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
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db"])
    await rig.ask("update", "data/app", {"data": value})
    await rig.ask("update", "rotation/app")
    await rig.passes()
    assert problem in (await rig.ask("read", "rotation/app"))["problem"]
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
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db"], admin="admin")
    await rig.ask("update", "data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "data/app", {"data": {"username": current, "password": "old", "host": "db"}})
    begun = await rig.ask("update", "rotation/app")
    written = {"data": {**pending, "host": "db"}, "version_id": begun["version_id"], "stages": ["AWSPENDING"]}
    await rig.ask("update", "data/app", written)
    await rig.passes(70)
    assert "pending version" in (await rig.ask("read", "rotation/app"))["problem"]
    assert not databases.urls


async def test_rotated_value_is_encrypted_with_transit_key() -> None:
    rig = RotationRig()
    await rig.start()
    await rig.ask("update", "data/app", {"text": "old"})
    await rig.ask("update", "metadata/app", {"key": "transit/k"})
    await rig.ask("update", "rotation/app")
    await rig.passes()
    assert "transit key" in (await rig.ask("read", "rotation/app"))["problem"]
    assert await rig.value() == {"value": "old"}


async def test_rotator_receives_no_other_secret() -> None:
    rig = RotationRig()
    await rig.start()
    await rig.ask("update", "data/app", {"text": "old"})
    arn = "arn:aws:secretsmanager:us-west-2:000000000000:secret:"
    for name in ("other", f"{arn}other-abcdef", f"{arn}app-abcdef"):
        with pytest.raises(InvalidArgument, match="known_as"):
            await rig.ask("update", "rotation/app", {"known_as": name})
    secret_id = (await rig.ask("read", "metadata/app", {"details": True}))["id"]
    await rig.ask("update", "rotation/app", {"known_as": f"{arn}app-{arn_suffix(secret_id)}"})


async def test_cloning_user_requires_its_password() -> None:
    databases = FakeDatabases(other="theirs", root="master")
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db"], admin="admin")
    await rig.ask("update", "data/admin", {"data": {"username": "root", "password": "master", "host": "db"}})
    await rig.ask("update", "data/app", {"data": {"username": "other", "password": "guessed", "host": "db"}})
    await rig.ask("update", "rotation/app")
    await rig.passes(70)
    assert "refuses" in (await rig.ask("read", "rotation/app"))["problem"]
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
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db-*"], admin="admin")
    await rig.ask("update", "data/admin", {"data": {"username": "root", "password": "master", "host": "db-prod"}})
    await rig.ask("update", "data/app", {"data": {"username": "app", "password": "old", **location}})
    await rig.ask("update", "rotation/app")
    await rig.passes(70)
    assert ("app_clone" in databases.users) is rotates
    assert ("differs from the administrator's" in (await rig.ask("read", "rotation/app"))["problem"]) is not rotates


async def test_a_pending_value_cannot_send_the_current_password_to_another_server() -> None:
    databases = FakeDatabases(app="old")
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db-*"])
    await rig.ask("update", "data/app", {"data": {"username": "app", "password": "old", "host": "db-prod"}})
    begun = await rig.ask("update", "rotation/app")
    pending = {"username": "app", "password": "chosen", "host": "db-test"}
    await rig.ask("update", "data/app", {"data": pending, "version_id": begun["version_id"], "stages": ["AWSPENDING"]})
    await rig.passes(70)
    assert "host or port differs" in (await rig.ask("read", "rotation/app"))["problem"]
    assert not databases.urls


async def test_a_cancelled_rotation_begins_again_once_nothing_is_pending() -> None:
    databases = FakeDatabases()
    rig = RotationRig(databases)
    await rig.start(type="postgresql", hosts=["db"])
    await rig.ask("update", "data/app", {"data": {"username": "app", "password": "old", "host": "db"}})
    begun = await rig.ask("update", "rotation/app")
    await rig.passes()
    assert (await rig.ask("delete", "rotation/app"))["version_id"] == begun["version_id"]
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "rotation/app")
    await rig.ask("update", "stages/app", {"stage": "AWSPENDING", "remove_from": begun["version_id"]})
    await rig.ask("update", "rotation/app")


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
    rig = RotationRig()
    await rig.start()
    await rig.ask("update", "data/app", {"text": "a"})
    await rig.ask("update", "rotation/app", {"schedule": schedule, "immediately": False})
    assert (await rig.ask("read", "rotation/app"))["next_rotation"][:16] == next_one


@pytest.mark.parametrize("schedule", ["rate(3 hours)", "cron(0 8 * * *)", "daily", "cron(0 8 ? * 9 *)"])
async def test_invalid_schedule_is_rejected(schedule: str) -> None:
    rig = RotationRig()
    await rig.start()
    await rig.ask("update", "data/app", {"text": "a"})
    with pytest.raises(InvalidArgument):
        await rig.ask("update", "rotation/app", {"schedule": schedule})

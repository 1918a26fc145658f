"""Each plugin that rotates a password or leases a credential tells a restore about it."""

import asyncio
from typing import Any

import pytest
from support.samples import aws as aws_samples
from support.samples import gcp as gcp_samples
from support.samples.ldap import FakeDirectory
from support.virtual.restored_sites import REPAIR, read, repair, reported, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.gcp import GcpMethod
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.core.plugin.side_effects import LoginRejected
from holdfast.engines.aws import AwsEngine
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kv.rotation import runner
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.server import plugins


def test_every_rotating_route_and_external_lease_is_declared() -> None:
    total = 0
    for create in plugins.ENGINES:
        plugin = create()
        hooks = resolve_hooks(plugin)
        patterns = [path.pattern for path in plugin.paths()]
        rotating = [
            one for one in patterns if any(word in one for word in ("rotate-root", "static-cred", "rotate-key"))
        ]
        assert len(hooks.external_state.rotated) >= len(rotating), plugin.type
        if hooks.revoke and not hooks.revokes_in_view:
            assert hooks.external_state.find_server, plugin.type
        total += len(rotating)
    assert total >= 13


@pytest.mark.parametrize("method", [AwsMethod, AzureMethod, GcpMethod])
def test_key_of_an_auth_method_is_adopted(method: Any) -> None:
    def config(key: str) -> dict[str, str]:
        return {
            "aws": {"access_key": key, "secret_key": key},
            "azure": {"tenant_id": "t", "resource": "r", "client_id": "app", "client_secret": key},
            "gcp": {"credentials": gcp_samples.credentials(private_key_id=key)},
        }[method.type]

    async def test(site: Site) -> None:
        path = "auth/m/config/client" if method is AwsMethod else "auth/m/config"
        await site.write("sys/auth/m", type=method.type)
        await site.write(path, **config("old"))
        snapshot = await save(site)
        await site.write(path, **config("new"))
        await check_repair_returns_to_the_present(site, snapshot, [path])

    run_with_plugins(test, method)


async def check_repair_returns_to_the_present(site: Site, snapshot: bytes, paths: list[str]) -> None:
    present = await save(site)
    await restore(site, snapshot)
    undone_access = [REPAIR] if paths[0].startswith("auth/") else []  # until the configuration is as before
    assert await reported(site) == paths + undone_access
    for _ in range(2):
        assert all("cannot be tested" in warning for warning in await repair(site))
        assert await reported(site) == [path for path in paths if "static-roles" not in path]
    await repair(site, dismiss=True)
    repaired = await save(site)
    for state in (present, repaired):  # an older password is reported in only one direction
        await restore(site, state)
        assert await reported(site) == []


def test_aws_keys_are_adopted() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/mounts/aws", type="aws")
        await site.write("aws/config/root", access_key="AKIAEXAMPLE", secret_key="secret")
        await site.write("aws/static-roles/app", username="app", rotation_period="1h")
        snapshot = await save(site)
        await site.write("aws/static-roles/app", rotation_period=60)
        await site.write("aws/config/rotate-root")
        await asyncio.sleep(100)
        await site.write("aws/static-roles/app", rotation_period="1h")
        await check_repair_returns_to_the_present(site, snapshot, ["aws/config/root", "aws/static-roles/app"])

    run_with_plugins(test, lambda: AwsEngine(aws_samples.FakeAws()))


def test_deleted_aws_key_is_replaced() -> None:
    cloud = aws_samples.FakeAws()

    async def test(site: Site) -> None:
        await site.write("sys/mounts/aws", type="aws")
        await site.write("aws/config/root", access_key="AKIAEXAMPLE", secret_key="secret")
        snapshot = await save(site)
        await site.write("aws/static-roles/app", username="app", rotation_period="1h")
        cloud.users["app"].clear()
        await restore(site, snapshot)
        assert not await repair(site)
        assert (await read(site, "aws/static-creds/app"))["access_key"] in cloud.users["app"]

    run_with_plugins(test, lambda: AwsEngine(cloud))


def test_google_keys_and_accounts_are_adopted() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/mounts/gcp", type="gcp")
        await site.write("gcp/config", credentials=gcp_samples.credentials())
        await site.write("gcp/roleset/ci", project="shop", bindings=gcp_samples.BINDINGS)
        snapshot = await save(site)
        await site.write("gcp/config/rotate-root")
        await site.write("gcp/roleset/ci/rotate")
        await site.write("gcp/static-account/app", service_account_email="app@shop.iam.gserviceaccount.com")
        paths = ["gcp/config", "gcp/roleset/ci", "gcp/static-account/app"]
        await check_repair_returns_to_the_present(site, snapshot, paths)

    run_with_plugins(test, lambda: GcpEngine(gcp_samples.FakeGoogle()))


@pytest.mark.parametrize(
    ("schema", "is_reset", "remains"), [("ad", False, True), ("ad", True, False), ("openldap", False, False)]
)
def test_active_directory_confirms_only_a_fresh_password(schema: str, is_reset: bool, remains: bool) -> None:
    rejected = []

    class Directory(FakeDirectory):
        def log_in(self, config: Any, username: str, dn: str, password: str, until: Any) -> None:
            if password in rejected:
                raise LoginRejected(FailedPrecondition("wrong password"))

    async def test(site: Site) -> None:
        await site.write("sys/mounts/ldap", type="ldap")
        await site.write("ldap/config", url="ldaps://127.0.0.1:1", binddn="cn=admin", bindpass="secret", schema=schema)
        snapshot = await save(site)
        await site.write("ldap/static-role/app", username="app", dn="cn=app", rotation_period="24h")
        if is_reset:
            rejected.append((await read(site, "ldap/static-cred/app"))["password"])
        await restore(site, snapshot)
        await repair(site)
        assert bool(await reported(site)) == remains

    run_with_plugins(test, lambda: LdapEngine(Directory()))


def test_leased_certificate_is_revoked() -> None:
    async def test(site: Site) -> None:
        await site.write("sys/mounts/pki", type="pki")
        await site.write("pki/root/generate/internal", common_name="ca", key_type="ec", ttl="48h")
        await site.write("pki/roles/web", allow_any_name=True, generate_lease=True, key_type="ec", ttl="1h")
        snapshot = await save(site)
        serial = (await site.write("pki/issue/web", common_name="web"))["serial_number"]
        await restore(site, snapshot)
        assert not await repair(site)
        assert (await read(site, f"pki/cert/{serial}"))["revocation_time"]

    run_with_plugins(test, PkiEngine)


def test_rotated_kv_secret_is_reported_until_its_next_rotation() -> None:
    async def test(site: Site) -> None:
        await site.write("secret/rotators/default", type="password")
        await site.write("secret/data/app", data={"password": "first"})
        snapshot = await save(site)
        await site.write("secret/rotation/app")
        await asyncio.sleep(40)
        await restore(site, snapshot)
        assert await reported(site) == ["secret/metadata/app"]
        await site.write("secret/rotation/app")
        await asyncio.sleep(40)
        assert await reported(site) == []

    run_with_plugins(test)


def test_empty_test_of_an_http_rotator_does_not_confirm_a_restored_value(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = []

    def respond(_rotator: Any, event: dict[str, str], _until: Any) -> None:
        steps.append(event["Step"])
        if event["Step"] == "setSecret":
            raise Unavailable("the response was lost")

    async def test(site: Site) -> None:
        await site.write("secret/rotators/default", type="http", url="https://127.0.0.1:1/")
        await site.write("secret/data/app", data={"password": "first"})
        version_id = (await site.write("secret/rotation/app"))["version_id"]
        await site.write("secret/data/app", data={"password": "second"}, version_id=version_id, stages=["AWSPENDING"])
        await asyncio.sleep(15)
        snapshot = await save(site)
        assert steps[-1] == "setSecret"
        steps.clear()
        await restore(site, snapshot)
        await asyncio.sleep(100)
        assert steps == []
        assert "may not log in" in str((await read(site, "sys/attention"))["items"])

    monkeypatch.setattr(runner, "_call_http_rotator", respond)
    run_with_plugins(test)

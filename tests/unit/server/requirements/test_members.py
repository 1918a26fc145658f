"""`sys/diagnostics` and a promotion's dry run name the members that lack a library or a plugin."""

import sys

import pytest
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, run_sites


async def diagnose(site: Site, prefix: str = "", **more) -> list[str]:
    response = await site.cluster.request("read", "sys/diagnostics", {"prefix": prefix}, token=site.token, **more)
    return [finding["path"] for finding in response.data["findings"] if finding["result"] == "fail"]


async def add_rotator(site: Site, namespace: str) -> None:
    await site.write(f"sys/namespaces/{namespace}")
    await site.write(f"{namespace}/sys/mounts/kv", type="kv", options={"version": "2"})
    await site.write(f"{namespace}/kv/rotators/sql", type="mariadb", hosts=["127.0.0.1"])


def test_missing_library_is_reported_within_the_namespace_and_the_prefix(monkeypatch):
    async def test(site: Site):
        await add_rotator(site, "a")
        await add_rotator(site, "b")
        assert await diagnose(site) == []
        monkeypatch.setitem(sys.modules, "pymysql", None)
        assert await diagnose(site) == ["a/kv/rotators/sql", "b/kv/rotators/sql"]
        assert await diagnose(site, namespace="a") == ["kv/rotators/sql"]
        assert await diagnose(site, "b/") == ["b/kv/rotators/sql"]
        assert await diagnose(site, "b/kv/rotators/other") == []
        await site.write("sys/namespaces/api-lock/lock/a")
        assert await diagnose(site) == ["b/kv/rotators/sql"]

    run_sites(test, 1)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_missing_library_fails_the_dry_run_but_not_the_promotion(monkeypatch, base):
    async def test(primary: Site, secondary: Site):
        await add_rotator(primary, "a")
        await secondary.follow(primary, base)
        token = {"dr_operation_token": await secondary.operation_token()}
        assert (await secondary.write(f"{base}/secondary/promote-dry-run", **token))["promotable"]
        monkeypatch.setitem(sys.modules, "pymysql", None)
        report = await secondary.write(f"{base}/secondary/promote-dry-run", **token)
        assert not report["promotable"]
        assert [problem.split()[0] for problem in report["problems"]] == ["a/kv/rotators/sql"]
        assert (await secondary.write(f"{base}/secondary/promote", **token))["mode"] == "primary"

    run_sites(test)

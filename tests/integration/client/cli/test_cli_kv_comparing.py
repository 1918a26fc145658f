"""`holdfast kv diff`, `promote` and `check` compare secrets and environments without showing their values."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running
from support.projects import APPROVAL, Shop, open_shop

from holdfast.client.cli.app import App

DENY = 'capabilities = ["deny"]'
PROMOTE = "kv promote -from staging -to prod"


@pytest.fixture
def shop(running: Running, tmp_path: Path) -> Iterator[Shop]:
    with open_shop(running, tmp_path) as project:
        yield project


def differences(holdfast: Holdfast, flags: str, code: int = 1, **environment: str) -> list[str]:
    return holdfast(f"kv diff {flags}", code=code, **environment).splitlines()[2:]


@pytest.mark.usefixtures("shop")
def test_diff_of_environments_shows_values_only_on_request(holdfast: Holdfast) -> None:
    sides = "-e staging -e prod"
    assert holdfast(f"kv diff {sides}", code=1) == "--- staging\n+++ prod\n~ DB\n- FEATURE\n~ LOG"
    assert "-db" not in holdfast(f"kv diff -format=json {sides}", code=1)
    assert differences(holdfast, f"-keys-only {sides}") == ["- FEATURE"]
    assert differences(holdfast, f"-show-values {sides}")[:2] == [
        '~ DB: "staging-db" -> "prod-db"',
        '- FEATURE: "new-checkout"',
    ]
    assert holdfast.json(f"kv diff -show-values {sides}", code=1)["data"]["differences"][0]["second"] == "prod-db"
    assert holdfast("kv diff -e prod -e prod") == ""


def test_diff_of_secrets_and_versions(holdfast: Holdfast, shop: Shop) -> None:
    path = shop.path("app")
    shop.put("app", {"port": 1, "db": {"host": "a", "user": "u"}, "list": [{"a": 1, "b": 2}], "none": None})
    shop.put("app", {"port": True, "db": {"user": "u", "host": "b"}, "list": [{"b": 2, "a": 1}], "a\nb": ""})
    expected = ['+ "a\\nb"', "~ db.host", "- none", "~ port"]
    assert differences(holdfast, f"-versions=1,2 {path}") == differences(holdfast, f"-versions=1 {path}") == expected
    assert holdfast(f"kv diff -versions=2 {path}") == ""
    assert differences(holdfast, f"-mount=secret {shop.name}/staging {shop.name}/prod") == ["~ DB", "- FEATURE"]


def test_diff_exits_with_2_for_every_error(holdfast: Holdfast, shop: Shop) -> None:
    prod = shop.path("prod")
    shop.client.kv.delete(f"{shop.name}/staging")
    for flags, reason in {
        prod: "name two sides",
        f"-e prod {prod}": "name two sides",
        "-unknown": "No such option",
        "-e prod -e production": "has no environment",
        "-e prod -e staging": "deleted",
        f"-versions=9 {prod}": "no such version",
        f"secret/{shop.name} {prod}": "add -recursive",
        f"{prod} auth/token/lookup-self": "not a KV mount",
    }.items():
        assert reason in holdfast(f"kv diff {flags}", code=2)
    for line in ("-unknown kv diff", "-format=x kv diff", "kv -unknown diff", "-format x kv check"):
        holdfast(f"{line} -e prod -e prod", code=2)
    holdfast("-format=x kv get diff", code=1)
    misspelled = holdfast.run(f"kv diff -recursive secret/{shop.name} secret/{shop.name}x")
    assert (misspelled.code, "no secrets are listed" in misspelled.err) == (2, True)


def test_diff_of_folders_never_takes_unreadable_for_missing(holdfast: Holdfast, shop: Shop) -> None:
    for side in "ab":
        for name in ("same", "held", "private/key"):
            shop.put(f"{side}/{name}", {"key": "1"})
        shop.put(f"{side}/deep/db", {"host": side})
    shop.put("b/only/here", {})
    folders = f"-recursive {shop.path('a')} {shop.path('b')}"
    assert differences(holdfast, folders) == ["~ deep/db#host", "+ only/here"]
    token = shop.log_in({"metadata/b/private/*": DENY, "data/a/held": f'capabilities = ["read"]\n{APPROVAL}'})
    partial = holdfast.run(f"kv diff -format=json {folders}", HOLDFAST_TOKEN=token)
    result = partial.json["data"]
    assert (partial.code, len(result["differences"]), result["matching"]) == (2, 2, 1)
    assert result["failures"].keys() == {shop.path("a/held"), shop.path("b/private/")}


def preview(holdfast: Holdfast, keys: str) -> str:
    return str(holdfast.json(f"{PROMOTE} -preview {keys}")["data"]["cas"])


def test_promote_writes_nothing_that_its_preview_did_not_cover(holdfast: Holdfast, shop: Shop) -> None:
    def assert_refused(code: str, keys: str) -> None:
        assert "has changed since the preview" in holdfast(f"{PROMOTE} -cas={code} {keys}", code=2)
        assert shop.get("prod") == {"DB": "prod-db"}

    code = preview(holdfast, "FEATURE")
    assert_refused(code, "FEATURE DB")
    shop.put("staging", {"FEATURE": "untested"})
    assert_refused(code, "FEATURE")
    shop.client.kv.delete_metadata(f"{shop.name}/staging")
    shop.put("staging", {"FEATURE": "at version 1 again"})
    assert_refused(code, "FEATURE")

    shop.client.logical.write(f"sys/mounts/{shop.name}", {"type": "kv", "options": {"version": "1"}})
    holdfast(f"kv put {shop.name}/staging FEATURE=on")
    shop.describe(staging=f"{shop.name}/staging", prod="prod")
    assert "a source has no versions" in holdfast(f"{PROMOTE} -preview FEATURE")
    assert holdfast.run(f"{PROMOTE} -cas={code} FEATURE").code
    assert shop.get("prod") == {"DB": "prod-db"}


def test_promote_previews_and_then_writes_only_named_keys_to_last_layer(holdfast: Holdfast, shop: Shop) -> None:
    shop.put("staging", {"DB": "staging-db", "FEATURE": {"on": None}})
    shop.put("prod", {"DB": "prod-db", "FEATURE": {"old": 1}})
    keys = "FEATURE LOG TF_VAR_region"
    code = preview(holdfast, keys)
    assert holdfast(f"{PROMOTE} -preview {keys}").splitlines()[1:] == [
        f"~ FEATURE (from {shop.path('staging')})",
        f"~ LOG (from {shop.path('common')})",
        f"Nothing was changed. To apply this, replace -preview with -cas={code}.",
    ]
    assert "Wrote version 3" in holdfast(f"{PROMOTE} -cas={code} {keys}")
    assert shop.get("prod") == {"DB": "prod-db", "FEATURE": {"on": None}, "LOG": "info"}
    assert "already has these values" in holdfast(f"{PROMOTE} {keys}")


def test_promote_keeps_a_change_made_after_its_preview(
    holdfast: Holdfast, shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(App, "confirm", lambda *_, **__: shop.put("prod", {"DB": "rotated"}))
    for flags in ("", f"-cas={preview(holdfast, 'FEATURE')}"):  # while it asks, and after a separate preview
        ended = holdfast.run(f"{PROMOTE} {flags} FEATURE")
        assert (ended.code, "has changed since the preview" in ended.err) == (2, True)
    assert shop.get("prod") == {"DB": "rotated"}


def test_promote_writes_shared_layer_only_on_request(holdfast: Holdfast, shop: Shop) -> None:
    shop.describe(staging="common staging", prod="common prod", canary="common prod live")
    refused = holdfast.run(f"{PROMOTE} -yes FEATURE")
    assert (refused.code, "also a layer of canary" in refused.err) == (1, True)
    assert shop.get("prod") == {"DB": "prod-db"}
    assert "shared with canary" in holdfast(f"{PROMOTE} -allow-shared FEATURE")
    assert shop.get("prod") == {"DB": "prod-db", "FEATURE": "new-checkout"}


def test_promote_writes_nothing_for_a_missing_key_or_layer(holdfast: Holdfast, shop: Shop) -> None:
    told = holdfast(f"{PROMOTE} FEATURE feature KEY=hunter2", code=2)
    assert ("no key feature, KEY=" in told, "hunter2" in told) == (True, False)
    assert shop.get("prod") == {"DB": "prod-db"}
    shop.describe(staging="common staging", prod="common misspelled")
    assert shop.path("misspelled") in holdfast(f"{PROMOTE} FEATURE", code=2)


def test_promote_that_awaits_approval_does_not_succeed(holdfast: Holdfast, shop: Shop) -> None:
    held = APPROVAL.replace('"f" {', '"f" { controlled_capabilities = ["update"]\n')
    token = shop.log_in({"data/prod": f'capabilities = ["read", "update"]\n{held}'})
    ended = holdfast.run(f"{PROMOTE} FEATURE", HOLDFAST_TOKEN=token)
    assert (ended.code, "+ FEATURE" in ended.out, "Wrote" in ended.out) == (6, True, False)
    assert shop.get("prod") == {"DB": "prod-db"}


@pytest.mark.parametrize("denied", ["data/*", "subkeys/*"])
def test_check_fails_for_a_missing_variable(holdfast: Holdfast, shop: Shop, denied: str) -> None:
    token = {"HOLDFAST_TOKEN": shop.log_in({denied: DENY})}
    assert "cannot access" in holdfast("kv check", code=2, **token)
    Path(".env.example").write_text("DB=postgres://$USER@<host>\nTF_VAR_region=\nFEATURE\n# OPTIONAL=\n")
    assert holdfast("kv check", code=1, **token).splitlines() == [
        "dev lacks FEATURE.",
        "staging has every variable of .env.example.",
        "prod lacks FEATURE.",
    ]
    holdfast("kv check -e staging", **token)
    Path("other.env").write_text("db=\n")
    assert holdfast.json("kv check -e staging other.env", code=1, **token)["data"] == {"missing": {"staging": ["db"]}}
    shop.client.kv.delete(f"{shop.name}/staging")
    assert shop.path("staging") in holdfast("kv check -e staging", code=2, **token)

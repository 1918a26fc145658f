"""`holdfast operator diagnose -production`, and the page whose items it checks."""

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from pyrage import x25519
from support.processes.command import Holdfast
from support.processes.running import Running, configure, configured, eventually_passes, running_cluster
from support.pytest_plugins.prerequisites import ROOT

from holdfast.client.cli.operator.production import CHECKS, Cluster, check_production, judge_unseal_keys
from holdfast.client.local import LocalCluster
from holdfast.server.main import cli

PAGE = (ROOT / "docs/operations/production-checklist.md").read_text()
POLICY = PAGE.partition("```hcl\n")[2].partition("```")[0]


def check_cluster(holdfast: Holdfast, flags: str = "") -> tuple[int, dict[str, str]]:
    """Return the exit code, and the results of the items that did not pass."""
    ended = holdfast.run(f"operator diagnose -production -format=json {flags}")
    results = {item["check"]: item["result"] for item in ended.json["checklist"]}
    assert results.keys() == CHECKS.keys()
    return ended.code, {name.partition(".")[2]: result for name, result in results.items() if result != "pass"}


def check_node(file: Path, *flags: str) -> dict[str, str]:
    ended = CliRunner().invoke(cli, ["diagnose", "--config", str(file), "--format", "json", *flags])
    assert ended.exit_code == 0, ended.output
    findings = json.loads(ended.stdout)["findings"]
    return {item["check"]: item["result"] for item in findings if item["check"].startswith("production")}


def create_token(holdfast: Holdfast, policy: str) -> str:
    holdfast("policy write checklist -", stdin=policy)
    return holdfast("token create -policy=checklist -field=token").strip()


def write_private(file: Path, text: str) -> Path:
    file.touch(0o600)
    file.write_text(text)
    return file


@pytest.fixture
def kms() -> Iterator[Running]:
    """Another cluster, with the transit key `k`."""
    with running_cluster(1) as running:
        holdfast = Holdfast(running)
        holdfast("secrets enable transit")
        holdfast("write -f transit/keys/k")
        yield running


def test_new_single_node_fails_only_with_the_production_flag(tmp_path: Path) -> None:
    identity = x25519.Identity.generate()
    provider = {"type": "age", "identity_file": str(write_private(tmp_path / "identity", str(identity)))}
    with running_cluster(1, configured(seal={"providers": {"local": provider}})) as running:
        holdfast = Holdfast(running)
        assert "checklist" not in holdfast.json("operator diagnose")
        expected = {"quorum": "fail", "seal_provider": "warn", "audit": "fail", "backup": "warn"}
        assert check_cluster(holdfast) == (1, expected | {"login": "warn"})

        holdfast(f"audit enable file file_path={tmp_path}/audit.log")
        token = create_token(holdfast, POLICY)
        assert check_cluster(holdfast, f"-token={token}") == (1, expected | {"audit": "warn"})

        token = create_token(holdfast, POLICY.replace("sys/audit", "other"))
        output = holdfast.run(f"operator diagnose -production -token={token}").out
        assert re.search(r"fail +production.audit +not checked", output)
        assert re.search(r"warn +production.backup", output)

        holdfast(f"operator seal-provider add -type=age -name=local recipient={identity.to_public()}")
        output = holdfast.run("operator diagnose -production").out
        assert re.search(r"warn +production.seal_provider +for development only: local", output)


@pytest.mark.exhaustive
def test_prepared_cluster_passes_until_its_snapshots_or_provider_fail(tmp_path: Path, kms: Running) -> None:
    token_file = write_private(tmp_path / "token", kms.token)
    provider = {"type": "transit", "token_file": str(token_file), "ca_file": str(kms.cluster.ca_file)}
    prepare = configured(
        snapshots={"target": str(tmp_path / "snapshots"), "interval": "1h"}, seal={"providers": {"kms": provider}}
    )
    with running_cluster(3, prepare) as running, running.client() as client:
        holdfast = Holdfast(running)
        holdfast(f"operator seal-provider add -type=transit -name=kms address=https://{kms.cluster.addresses[0]} key=k")
        for name in ("first", "second"):
            holdfast(f"audit enable -path={name} file file_path={tmp_path}/{name}-{{node_id}}.log")
        flags = f"-token={create_token(holdfast, POLICY)}"

        def passes() -> None:
            assert check_cluster(holdfast, flags) == (0, {})

        for vault_mode in (False, True):
            running.set_vault_mode(enabled=vault_mode)
            eventually_passes(passes, "every item passes")
        for hours, result in ((-1, "warn"), (1.5, "pass"), (2.5, "fail")):
            verdicts = dict(check_production(Cluster(client, time.time() + hours * 3600)))
            assert verdicts["production.backup"].result == result
        for file in (tmp_path / "snapshots").glob("*.hfsnap"):
            file.write_bytes(b"")
        assert check_cluster(holdfast, flags) == (1, {"backup": "fail"})
        for file in (tmp_path / "snapshots").glob("*.hfsnap"):
            file.unlink()
        assert check_cluster(holdfast, flags) == (1, {"backup": "fail"})

        token_file.unlink()
        assert holdfast.run("operator seal-provider test kms").code == 2
        assert check_cluster(holdfast, flags) == (1, {"backup": "fail", "seal_provider": "warn"})


@pytest.mark.parametrize(("threshold", "count", "result"), [(1, 3, "warn"), (3, 3, "warn"), (2, 3, "pass")])
def test_unsealing_must_not_depend_on_one_key_holder(threshold: int, count: int, result: str) -> None:
    assert judge_unseal_keys(threshold, count).result == result


def test_node_settings_warn_until_they_follow_the_checklist(tmp_path: Path) -> None:
    (node,) = LocalCluster.create(tmp_path, 1).nodes
    documented = set(re.findall(r"`(production\.\w+)`", PAGE))
    assert CHECKS.keys() < documented
    node_checks = documented - CHECKS.keys()

    configure(node, metrics=None)
    assert check_node(node.config_file) == {}
    assert check_node(node.config_file, "--production") == dict.fromkeys(node_checks, "warn")

    configure(
        node,
        metrics={"bind": node.metrics_address},
        seal={"on_quorum_return": "auto", "providers": {"local": {"type": "age", "identity_file": "identity"}}},
        snapshots={"target": str(tmp_path / "snapshots")},
        insecure_settings="forbid",
    )
    assert check_node(node.config_file, "--production") == dict.fromkeys(node_checks, "pass")

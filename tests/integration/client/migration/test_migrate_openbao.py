"""An import from OpenBao, which is not packaged: a real Vault's snapshot with OpenBao's records added."""

import contextlib
import json
from pathlib import Path

import pytest
from support.processes.command import Holdfast, run_cli
from support.processes.running import running_cluster
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

POLICY = """
path "kv/*" { capabilities = ["list"] }
path "kv/payroll/*" { capabilities = ["read"] }
path "kv/{{identity.entity.metadata.team}}/*" { capabilities = ["read"] }
"""


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str, str]:
    """The snapshot, its unseal keys, and a token with the policy."""
    with raft_vault() as vault:
        vault.write("sys/mounts/kv", type="kv")
        for path in ("payroll/db", "eu/web/db"):
            vault.write(f"kv/{path}", a="b")
        vault.write("sys/policies/acl/staff", policy=POLICY)
        vault.write("sys/auth/userpass", type="userpass")
        vault.write("auth/userpass/users/ann", password="p", policies="staff")
        auth = vault.write("auth/userpass/login/ann", password="p")["auth"]
        vault.write(f"identity/entity/id/{auth['entity_id']}", metadata={"team": "eu/web"})
        assert vault.list("kv/payroll", token=auth["client_token"])
        assert vault.read("kv/eu/web/db", token=auth["client_token"])
        for name, has_code_flow in {"dashboard": True, "disabled": False}.items():
            vault.write(f"identity/oidc/client/{name}")
            record = f"sys/raw/logical/{vault.read('sys/mounts/identity')['uuid']}/oidc_provider/client/{name}"
            flows = {"authorization_code": has_code_flow, "client_credentials": False}
            vault.write(record, value=json.dumps(json.loads(vault.read(record)["value"]) | flows))
        for record in ("core/root-key", "core/versions/2.6.2"):
            vault.write(f"sys/raw/{record}", value="{}")
        file = vault.save_snapshot(tmp_path_factory.mktemp("openbao") / "bao.snap")
        return file, "\n".join(vault.keys), auth["client_token"]


def test_import_keeps_openbaos_rules_and_oidc_clients(source: tuple[Path, str, str]) -> None:
    file, keys, token = source
    with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
        holdfast = Holdfast(running)
        assert "disables the authorization code flow" in holdfast(f"migrate vault-snapshot {file}", stdin=keys, code=4)
        assert "Vault mode is on. The most specific rule still" in holdfast("operator vault-mode status")
        assert cluster.list("identity/oidc/client") == ["dashboard"]
        assert cluster.list("kv/eu", token=token) == ["web/"]
        for status in (403, 200):
            assert cluster.request("LIST", "kv/payroll", token=token).status_code == status
            assert cluster.request("GET", "kv/eu/web/db", token=token).status_code == 403
            cluster.write("sys/config/vault-mode", enabled=True, strict_rules=False)


@pytest.mark.exhaustive
def test_rehearsal_does_not_report_a_template_that_openbao_rejects(
    source: tuple[Path, str, str], tmp_path: Path
) -> None:
    file, keys, _ = source
    result = run_cli({}, tmp_path, f"migrate rehearse {file}", stdin=keys)
    assert "oidc/client/disabled" in result.out, result
    assert "policy staff" not in result.out

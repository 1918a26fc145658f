"""What scripts for Vault rely on, from `holdfast-vault` and, where that breaks nobody, from `holdfast`."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.differential.servers import prepare_cluster
from support.processes.command import CommandResult, commands, run_as_vault
from support.processes.running import Running, running_cluster, started_cluster

Command = Callable[..., CommandResult]


@pytest.fixture(scope="module")
def node() -> Iterator[Running]:
    with running_cluster(1, prepare_cluster) as running:
        yield running


@pytest.fixture
def variables(node: Running) -> dict[str, str]:
    address = f"https://{node.cluster.nodes[0].api_address}"
    return {"VAULT_ADDR": address, "VAULT_CACERT": str(node.cluster.ca_file), "VAULT_TOKEN": node.token}


@pytest.fixture
def holdfast(variables: dict[str, str], tmp_path: Path) -> Command:
    return commands(variables, tmp_path)


@pytest.fixture
def vault(variables: dict[str, str], tmp_path: Path) -> Command:
    def run(line: str, *, code: int = 0, **more: str) -> CommandResult:
        result = run_as_vault(variables | more, tmp_path, *line.split())
        assert result.code == code, result
        return result

    return run


@pytest.fixture(params=["holdfast", "vault"])
def either(request: pytest.FixtureRequest) -> Command:
    return request.getfixturevalue(request.param)


def test_status_names_the_leader(either: Command, variables: dict[str, str]) -> None:
    status = either("status -format=json").json
    assert (status["is_self"], status["leader_address"]) == (True, variables["VAULT_ADDR"])
    assert ["HA", "Mode", "active"] in map(str.split, either("status").out.splitlines())


def test_only_holdfast_fails_if_there_is_nothing_to_do(vault: Command, holdfast: Command) -> None:
    token = vault("token create -field=token").out
    for line in (f"token revoke {token}",) * 2 + ("operator generate-root -cancel", "lease revoke -prefix none"):
        vault(line)
    for line in (f"token revoke {token}", "token revoke -accessor=unknown", "lease revoke -prefix none"):
        assert holdfast(line).out.strip() == "Nothing was revoked."
        assert holdfast(f"-format=json {line}").json["warnings"][0].startswith("nothing was revoked")
    holdfast("operator generate-root -cancel", code=2)


def test_only_vault_fails_without_an_audit_device(vault: Command, holdfast: Command) -> None:
    vault("audit list", code=2)
    holdfast("audit list")


def test_only_vault_prints_the_callers_token(vault: Command, holdfast: Command) -> None:
    token = vault("token create -policy=default -ttl=1h -field=token").out
    assert vault("token lookup -format=json", VAULT_TOKEN=token).json["data"]["id"] == token
    assert vault("token renew -format=json", VAULT_TOKEN=token).json["auth"]["client_token"] == token
    for line in ("token lookup", "token renew", "token lookup -format=json", "token renew -format=json"):
        assert token not in holdfast(line, VAULT_TOKEN=token).out


def test_only_vault_replaces_a_snapshot_file(vault: Command, holdfast: Command, tmp_path: Path) -> None:
    (file := tmp_path / "backup").write_text("yesterday")
    holdfast(f"operator raft snapshot save {file}", code=1)
    vault(f"operator raft snapshot save {file}")
    holdfast(f"operator raft snapshot inspect {file}")


def test_requests_have_the_meaning_of_vaults_api(vault: Command) -> None:
    vault("write identity/group/name/Admins policies=a")
    vault("delete identity/group/name/admins")
    vault("read identity/group/name/Admins", code=2)
    vault("secrets enable -path=default kv")
    assert "data/" not in vault("kv put default/a b=c").out
    vault("kv put -mount=default/folder other b=c")
    assert vault("kv list -format=json default").json == ["a", "other"]


def test_field_data_selects_the_secret_of_a_versioned_read(vault: Command) -> None:
    vault("secrets enable -path=versioned kv-v2")
    vault("kv put versioned/a b=c")
    assert vault("read -field=data versioned/data/a").out == "map[b:c]"


def test_certificate_is_verified_unless_that_is_disabled(vault: Command) -> None:
    assert "certificate verify failed" in vault("secrets list", code=2, VAULT_CACERT="").err
    assert "mismatch" in vault("secrets list -tls-server-name=other.invalid", code=2).err
    vault("secrets list -tls-skip-verify", VAULT_CACERT="")


def test_orphan_token_needs_sudo_as_in_vault(vault: Command, holdfast: Command) -> None:
    holdfast("policy write orphans -", stdin='path "auth/token/create*" { capabilities = ["update"] }')
    token = vault("token create -policy=orphans -field=token").out
    vault("token create -orphan", code=2, VAULT_TOKEN=token)
    holdfast("token create -orphan", VAULT_TOKEN=token)


def test_unversioned_secret_is_read_as_in_vault(either: Command, tmp_path: Path) -> None:
    mount = tmp_path.name[-1]
    either(f"secrets enable -path={mount} -version=1 kv")
    either(f"kv put {mount}/app/db a=b")
    assert either(f"kv get -format=json -field=data {mount}/app/db").json == {"a": "b"}
    for command in ("kv get", "kv list", "read", "list"):
        assert f"No value found at {mount}/none" in either(f"{command} {mount}/none", code=2).err


@pytest.mark.parametrize("line", ["put {} a=other", "delete {}", "destroy -versions=1 {}", "metadata delete {}"])
def test_only_vaults_command_reads_at_a_path_with_an_empty_segment(
    holdfast: Command, vault: Command, tmp_path: Path, line: str
) -> None:
    mount = tmp_path.name
    holdfast(f"secrets enable -path={mount} kv-v2")
    holdfast(f"kv put {mount}/app/db a=b")
    for path in (f"{mount}//app/db", f"{mount}/app//db"):
        assert "//" in holdfast(f"kv {line.format(path)}", code=1).err
        assert "//" in holdfast(f"kv get {path}", code=1).err
        assert vault(f"kv get -field=a {path}").out == "b"


def test_second_init_has_vaults_phrase(either: Command) -> None:
    assert "Vault is already initialized" in either("operator init", code=2).err


def test_vaults_flags_take_effect(either: Command, node: Running, tmp_path: Path) -> None:
    name = f"flags{tmp_path.name[-1]}"
    either(f"auth enable -path={name} -passthrough-request-headers=X-One userpass")
    assert either("auth list -format=json").json[f"{name}/"]["config"]["passthrough_request_headers"] == ["X-One"]
    either(f"write auth/token/roles/{name} allowed_entity_aliases={name}")
    created = either(f"token create -role={name} -entity-alias={name} -policy=default -format=json").json
    assert created["auth"]["entity_id"] in either("list -detailed identity/entity/id").out
    assert "name" in either("list -detailed identity/entity/id").out.splitlines()[0]
    assert json.loads(either("read -format=raw sys/auth").out)["mount_type"] == "system"
    (tmp_path / "ca.pem").write_bytes(node.cluster.ca_file.read_bytes())
    either(f"read -ca-path={tmp_path} sys/auth", VAULT_CACERT="")


def test_header_reaches_the_audit_log(either: Command, tmp_path: Path) -> None:
    either("write sys/config/auditing/request-headers/x-team hmac=false")
    either(f"audit enable file file_path={tmp_path}/log")
    either("read -header=X-Team=payments sys/auth")
    either("audit disable file")
    assert "payments" in (tmp_path / "log").read_text()


def test_holdfast_takes_recovery_flags_and_warns_of_inactive_keys(tmp_path: Path) -> None:
    with started_cluster(1) as cluster:
        variables = {"VAULT_ADDR": cluster.nodes[0].api_address, "VAULT_CACERT": str(cluster.ca_file)}
        holdfast = commands(variables, tmp_path)
        created = holdfast("operator init -recovery-shares=1 -recovery-threshold=1 -format=json").json
        [key] = created["recovery_keys_b64"]
        holdfast("operator unseal", key)
        cluster.wait_serving()
        holdfast("operator rekey -init -key-shares=1 -key-threshold=1", VAULT_TOKEN=created["root_token"])
        assert "NOT active" in holdfast("operator rekey", key, VAULT_TOKEN=created["root_token"]).err


def test_only_holdfast_asks_before_a_write_drops_a_restriction(vault: Command, holdfast: Command) -> None:
    vault("secrets enable -path=hosts ssh")
    role = "hosts/roles/backup key_type=ca allow_user_certificates=true"
    holdfast(f"write {role} max_ttl=1h")
    error = holdfast(f"write {role} allowed_users=archive", code=1).err
    assert "resets what it omits: max_ttl" in error
    assert "-yes" in error
    assert holdfast("read -field=max_ttl hosts/roles/backup").out.strip() == "3600"
    for run, line in ((holdfast, f"write -yes {role}"), (vault, f"write {role}")):
        holdfast(f"write {role} max_ttl=1h")
        run(line)
        assert holdfast("read -field=max_ttl hosts/roles/backup").out.strip() == "0"

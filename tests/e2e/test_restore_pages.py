"""Follows the restore's recipe and runbook as an administrator. Real keys and PostgreSQL judge the result."""

import os
import re
import sys
from pathlib import Path

import pytest
from support.manual.administrator import log_in
from support.manual.page_shell import PageShell
from support.manual.pages import read_page
from support.processes.running import Running, configured, eventually, own_cluster, reset_cluster
from support.processes.terminal import run_in_terminal
from support.servers.postgres import postgres

from holdfast.client import Client, errors

pytestmark = [pytest.mark.slow, pytest.mark.vault_mode(True)]

RECIPE = "recipes/back-up-and-restore"
RUNBOOK = "operations/restore"
SAVE = "holdfast operator raft snapshot save backup.hfsnap"
RESTORE = "holdfast operator raft snapshot restore -yes backup.hfsnap"
REPAIR = "holdfast operator raft snapshot repair"
TEXT = "aGk="

running = own_cluster(1, configured(strict_rules=True))


@pytest.fixture
def shell(running: Running, tmp_path: Path) -> PageShell:
    reset_cluster(running)
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": log_in(running),
    }
    return PageShell(tmp_path, "", environment)


def find_block(page: str, text: str) -> str:
    (block,) = (block for block in re.findall(r"```sh\n(.*?)```", read_page(page), re.DOTALL) if text in block)
    return block


def run_with_answers(shell: PageShell, script: str, *answers: tuple[str, str]) -> str:
    exit_code, shown = run_in_terminal(["bash", "-euc", script], shell.environment, answers)
    assert exit_code == 0, shown
    return shown


def works(client: Client, path: str, **data: object) -> bool:
    try:
        client.logical.write(path, data)
    except errors.HoldfastError:
        return False
    return True


@pytest.mark.parametrize("way", ["terminal", pytest.param("script", marks=pytest.mark.exhaustive)])
def test_recipe_keeps_only_the_removals_that_the_operator_chooses(running: Running, shell: PageShell, way: str) -> None:
    with running.client() as root:
        write = root.logical.write
        write("sys/namespaces/team", {})
        ciphertexts = {}
        for mount, table in (("team/transit", "team/sys/mounts/transit"), ("leaked", "sys/mounts/leaked")):
            write(table, {"type": "transit"})
            ciphertexts[mount] = write(f"{mount}/encrypt/k", {"plaintext": TEXT}).data["ciphertext"]
        write("sys/auth/staff", {"type": "userpass"})
        write("auth/staff/users/bob", {"password": "secret"})
        token = write("auth/staff/login/bob", {"password": "secret"}).auth["client_token"]
        shell.run(SAVE)
        for path in ("sys/namespaces/team", "sys/mounts/leaked", "sys/auth/staff"):
            root.logical.delete(path)
        shell.run(RESTORE)
        if way == "terminal":
            answers = [("yes or no: ", "yes"), ("yes or no: ", "no"), ("yes or no: ", "yes"), ("continue: ", "yes")]
            shown = run_with_answers(shell, find_block(RECIPE, "-dry-run"), *answers)
            assert re.findall(r"(\S+) had been removed as a whole. Keep", shown) == ["auth/staff/", "leaked/", "team/"]
            assert "its users can log in until you remove it again" in shown
        else:
            shell.run(f"{REPAIR} -yes -keep-restored -prefix=auth/staff")
            shell.run(find_block(RECIPE, "-keep-restored"))
        decrypts = {mount: works(root, f"{mount}/decrypt/k", ciphertext=text) for mount, text in ciphertexts.items()}
        assert decrypts == {"team/transit": True, "leaked": False}
        assert not works(root, "auth/token/lookup", token=token)
        assert works(root, "auth/staff/login/bob", password="secret")


@pytest.mark.exhaustive
def test_commands_of_the_warnings_make_everything_work_again(running: Running, shell: PageShell) -> None:
    with running.client() as root:
        write = root.logical.write
        authority = {"common_name": "root", "key_type": "ec", "ttl": "700h"}
        for mount in ("transit", "ssh", "pki"):
            write(f"sys/mounts/{mount}", {"type": mount})
        write("transit/keys/k", {})
        write("secret/data/db", {"data": {"password": "first"}})
        write("secret/metadata/db", {"key": "transit/k"})
        write("pki/root/generate/internal", authority | {"issuer_name": "old"})
        write("pki/roles/r", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
        write("ssh/issuers/import/old", {"key_type": "ed25519"})
        write(
            "ssh/roles/r",
            {"key_type": "ca", "allow_user_certificates": True, "default_user": "a", "allowed_users": "a"},
        )
        shell.run(SAVE)
        write("transit/keys/k/rotate", {})
        write("secret/metadata/db", {"key": "transit/k"})
        write("transit/keys/k/config", {"min_decryption_version": 2})
        write("ssh/issuers/import/new", {"key_type": "ed25519"})
        write("pki/root/rotate/internal", authority | {"issuer_name": "new"})
        for mount in ("ssh", "pki"):
            write(f"{mount}/config/issuers", {"default": "new"})
            root.logical.delete(f"{mount}/issuer/old")
        shell.run(RESTORE)
        preview = shell.run(f"{REPAIR} -dry-run 2>&1")
        shown = shell.run(f"{REPAIR} -yes -adopt-keys -retire-revived 2>&1")
        commands = [command for command in re.findall(r"`(holdfast [^`]+)`", shown) if "ID" not in command]
        assert all(command in preview for command in commands)
        shell.run("holdfast kv get secret/db", exit_code=2)
        assert not works(root, "ssh/issue/r", key_type="ed25519")
        assert not works(root, "pki/issue/r", common_name="a")
        shell.run("\n".join(commands))
        assert "first" in shell.run("holdfast kv get secret/db")
        assert works(root, "ssh/issue/r", key_type="ed25519")
        assert works(root, "pki/issue/r", common_name="a")


@pytest.mark.exhaustive
def test_runbook_lists_a_deleted_user_and_ends_with_passwords_that_work(running: Running, shell: PageShell) -> None:
    with postgres() as database, running.client() as root:
        write = root.logical.write
        database.sql("CREATE ROLE shop LOGIN PASSWORD 'first'; CREATE ROLE app LOGIN")
        write("sys/mounts/database", {"type": "database"})
        write("database/config/db", database.config)
        creation = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""
        write("database/roles/web", {"db_name": "db", "creation_statements": creation})
        write("database/static-roles/app", {"db_name": "db", "username": "app", "rotation_period": "720h"})
        url = "postgresql://{{username}}:{{password}}@{{host}}:{{port}}/{{dbname}}?sslmode=disable"
        write("secret/rotators/pg", {"type": "postgresql", "hosts": "127.0.0.1", "connection_url": url})
        login = {"username": "shop", "password": "first", "host": "127.0.0.1", "port": database.port}
        write("secret/data/shop/db", {"data": login | {"dbname": "postgres"}})
        write("secret/rotation/shop/db", {"rotator": "pg", "after_days": 30, "immediately": False})
        write("sys/auth/staff", {"type": "userpass"})
        write("auth/staff/users/bob", {"password": "secret"})
        shell.run(SAVE)
        write("database/rotate-role/app", {})
        write("secret/rotation/shop/db", {})
        eventually(lambda: root.kv.get("shop/db").data["password"] != "first", "the secret is rotated")
        root.logical.delete("auth/staff/users/bob")
        shell.run(RESTORE)
        shell.environment.update(PGHOST="127.0.0.1", PGPORT=str(database.port), PGDATABASE="postgres")
        shell.run(find_block(RUNBOOK, "psql"), exit_code=2)

        shown = run_with_answers(shell, find_block(RUNBOOK, "repair -dry-run"), ("continue: ", "yes"))
        assert shown.index("auth/staff/users/bob") < shown.index("database/static-roles/app")
        assert "Nothing" not in shell.run(f"{REPAIR} -yes")
        shell.run(f"holdfast delete auth/staff/users/bob\n{REPAIR} -yes -keep-restored")
        assert "restored" not in shell.run("holdfast operator attention")
        assert "Nothing needs to be repaired" in shell.run(f"{REPAIR} -yes")
        shell.run(find_block(RUNBOOK, "psql"))

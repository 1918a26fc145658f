"""The CLI commands that diagnose an application's errors, against a real node."""

from collections.abc import Callable
from pathlib import Path

import pytest
from support.processes.command import CommandResult, commands
from support.processes.running import Running

Command = Callable[..., CommandResult]


@pytest.fixture
def holdfast(running: Running, tmp_path: Path) -> Command:
    """Runs a command line, without a terminal; exit code 0 is expected unless another is given."""
    base = {
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }
    return commands(base, tmp_path)


def test_permission_error_leads_to_missing_rule(holdfast: Command) -> None:
    holdfast("kv put secret/billing/db a=1")
    holdfast("policy write billing -", stdin='path "secret/billing/*" { capabilities = ["read"] }')
    token = holdfast("token create -policy=billing -field=token").out
    refused = holdfast("kv get secret/billing/db", HOLDFAST_TOKEN=token, code=2)
    assert "add -output-policy to print the required policy" in refused.err
    assert 'path "secret/data/billing/db"' in holdfast("kv get -output-policy secret/billing/db").out
    explained = holdfast("policy why-denied -policies=billing secret/billing/db")
    assert "read secret/data/billing/db: DENIED" in explained.out
    assert "a policy must name is secret/data/billing/db" in explained.err
    assert (
        "list secret/metadata/billing/: DENIED"
        in holdfast("policy why-denied -policies=billing -operation=list secret/billing/").out
    )
    mistyped = holdfast("policy why-denied -policies=billign,default secret/billing/db").out
    assert "no policy is named billign: create it, or correct the name" in mistyped
    assert "no policy is named" not in explained.out
    assert "read sys/mounts: DENIED" in holdfast("policy why-denied -policies=billing sys/mounts").out


def test_why_denied_checks_a_clients_address(holdfast: Command) -> None:
    holdfast("write auth/token/roles/office token_bound_cidrs=10.0.0.0/8")
    accessor = holdfast("token create -role=office -policy=default -field=token_accessor").out.strip()
    question = f"policy why-denied -accessor={accessor}"
    assert ": allowed" in holdfast(f"{question} -remote-address=10.1.2.3 auth/token/lookup-self").out
    assert "works only from 10.0.0.0/8" in holdfast(f"{question} -remote-address=192.0.2.1 auth/token/lookup-self").out


def test_members_command_lists_nodes(holdfast: Command) -> None:
    assert holdfast("operator members").out.splitlines()[0] == holdfast("operator raft list-peers").out.splitlines()[0]


def test_audit_hash_of_piped_token_matches_log(holdfast: Command, tmp_path: Path) -> None:
    holdfast("audit enable -path=on-call file", f"file_path={tmp_path}/audit-{{node_id}}.log")
    try:
        token = holdfast("token create -policy=default -field=token").out
        holdfast("token lookup", HOLDFAST_TOKEN=token)
        hashed = holdfast("audit hash on-call -", stdin=f"{token}\n").out.strip()
        assert hashed == holdfast("audit hash on-call", token).out.strip()
        assert any(hashed in file.read_text() for file in tmp_path.glob("audit-*.log"))
    finally:
        holdfast("audit disable on-call")


def test_node_is_added_with_common_address_formats(holdfast: Command) -> None:
    refused = holdfast("operator raft join node-9 https://127.0.0.1:1/ https://127.0.0.1:2/", code=2)
    assert "cannot connect to 127.0.0.1:1," in refused.err


def test_missing_secret_suggests_existing_paths(holdfast: Command) -> None:
    holdfast("kv put secret/shop/db a=1")
    assert "use secret/shop/db." in holdfast("kv get secret/data/shop/db", code=2).err
    for mistyped in ("secret/shop/bd", "secret/shop/"):
        missing = holdfast("kv get", mistyped, code=2).err
        assert f"{mistyped.rstrip('/')}. List the existing secrets with `holdfast kv list secret/shop/`" in missing
    assert "kv list" not in holdfast("kv get -namespace=nowhere secret/shop/db", code=2).err
    assert "secret/shop/bd, if it existed" in holdfast("kv delete secret/shop/bd").out


def test_login_to_disabled_method_suggests_enabled_methods(holdfast: Command) -> None:
    told = holdfast("login -method=userpass -path=nowhere username=amy password=-", stdin="long enough", code=2)
    assert "see `holdfast auth list`" in told.err

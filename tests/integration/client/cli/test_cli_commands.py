"""Vault-compatible CLI commands that need only KV, against a real cluster.

This includes `holdfast kv` on version 1 mounts, on mount paths with several segments, and in namespaces.
"""

import dataclasses
import json
from collections.abc import Callable
from pathlib import Path

import bcrypt
import pytest
from support.processes.command import CommandResult, run_cli
from support.processes.running import Running, eventually

from holdfast.client import Client
from holdfast.client.api_operators import Sys
from holdfast.proto.errors import ShareRejected

Typed = Callable[..., CommandResult]

POLICY = 'path "secret/data/myapp/*" { capabilities = ["read"] }\n'


@pytest.fixture
def typed(running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Typed:
    """Run a command with the current folder as its home directory. It expects exit code 0 unless another is given."""
    monkeypatch.chdir(tmp_path)

    def run(line: str, *, code: int = 0, stdin: str = "", node: int = 0, token: str | None = None) -> CommandResult:
        environment = {
            "HOLDFAST_ADDR": running.cluster.nodes[node].api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
            "HOLDFAST_TOKEN": running.token if token is None else token,
        }
        ended = run_cli(environment, tmp_path, line.removeprefix("holdfast "), stdin=stdin)
        assert ended.code == code, (line, ended)
        return ended

    return run


def test_status_and_unseal_commands(running: Running, typed: Typed) -> None:
    assert "false" in next(line for line in typed("holdfast status").out.splitlines() if line.startswith("Sealed"))
    typed("holdfast operator seal -yes", node=2)
    shown = typed("holdfast status", node=2, code=2).out
    assert "Unseal Progress" in shown
    for share in running.shares[:2]:
        assert "true" in typed(f"holdfast operator unseal {share}", node=2).out
    with running.client(
        running.cluster.nodes[2].api_address
    ) as client:  # a repeated key is recognized, whatever white space it was pasted with
        for end in ("\n", "\r", "\t", "\xa0"):
            with pytest.raises(ShareRejected, match="already"):
                client.logical.write("sys/unseal", {"key": running.shares[0] + end})
    assert "false" in typed(f"holdfast operator unseal {running.shares[2]}", node=2).out
    typed("holdfast status", node=2)


def test_secrets_policies_and_users(running: Running, typed: Typed, tmp_path: Path) -> None:
    assert "version" in typed("holdfast kv put secret/myapp/db username=admin password=secret").out
    shown = typed("holdfast kv get secret/myapp/db").out
    assert all(word in shown for word in ("username", "admin", "password", "secret"))
    (tmp_path / "myapp-policy.hcl").write_text(POLICY)
    typed("holdfast policy write myapp-policy myapp-policy.hcl")
    typed("holdfast auth enable userpass")
    warned = typed("holdfast write -format=json auth/userpass/users/myuser policies=myapp-policy").out
    assert "cannot log in" in warned
    typed("holdfast write auth/userpass/users/myuser policies=myapp-policy")
    typed("holdfast login -method=userpass username=myuser password=guess", code=2, token="")
    typed("holdfast write auth/userpass/users/myuser password=-", stdin="long enough")
    gained = typed("holdfast login -method=userpass -token-only username=myuser password=-", stdin="long enough").out
    assert typed("holdfast kv get -field=username secret/myapp/db", token=gained).out == "admin"
    typed("holdfast kv put secret/myapp/db a=b", token=gained, code=2)

    typed("holdfast write auth/userpass/users/admin password=- policies=default", stdin="correct horse")
    logged_in = typed("holdfast auth -method=userpass username=admin password=-", stdin="correct horse", token="")
    assert "Logged in" in logged_in.out
    assert typed("holdfast print token", token="").out == (tmp_path / ".holdfast-token").read_text().strip() + "\n"
    listed = typed("holdfast secrets list").out
    assert "secret/" in listed
    assert "userpass/" in typed("holdfast auth list -detailed").out


def test_raft_membership_and_join_commands(running: Running, typed: Typed) -> None:
    peers = typed("holdfast operator raft list-peers").out
    assert all(node.node_id in peers for node in running.cluster.nodes)
    second = running.cluster.nodes[1]
    told = typed(f"holdfast operator raft join https://{second.api_address}").out
    assert second.node_id in told
    assert "nothing to do" in told
    refused = typed("holdfast operator raft join https://vault-2:8200", code=1)
    assert "join-token create" in refused.err
    assert "holdfast operator raft join NODE vault-2:8201 vault-2:8200" in refused.err
    nobody = "holdfast operator raft join node-9 127.0.0.1:1 127.0.0.1:2"
    assert "cannot connect to 127.0.0.1:1" in typed(nobody, code=2).err
    assert "node-9" not in typed("holdfast operator raft list-peers").out
    typed(f"{nobody} -force")
    eventually(
        lambda: "node-9 has never responded to this leader" in typed("holdfast operator raft list-peers").out,
        "the members' list says what to look at",
    )
    assert "node-9 has never responded to this leader" in typed("holdfast operator raft autopilot state").out
    typed("holdfast operator raft remove-peer node-9 -yes")
    assert len(typed("holdfast operator raft list-peers").out.splitlines()) == len(peers.splitlines())


def test_kv_commands_on_v1_mount(running: Running, typed: Typed) -> None:
    typed("holdfast secrets enable -path=team/plain -version=1 -max-lease-ttl=24h kv")
    typed("holdfast kv put team/plain/a/b x=1 y=2")
    assert typed("holdfast read -field=x team/plain/a/b").out == "1", "it is not wrapped in data/"
    assert typed("holdfast kv get -field=y team/plain/a/b").out == "2"
    assert typed("holdfast kv get -mount=team/plain -field=y a/b").out == "2"
    assert "a/" in typed("holdfast kv list team/plain").out
    assert "a/b" in typed("holdfast kv list -recursive team/plain").out
    for line in ("metadata get", "undelete -versions=1", "get -version=1", "delete -versions=1"):
        assert "enable-versioning team/plain" in typed(f"holdfast kv {line} team/plain/a/b", code=1).err
    assert "needs versioning" in typed("holdfast kv put -cas=1 team/plain/a/b x=2", code=1).err
    typed("holdfast kv delete team/plain/a/b")
    typed("holdfast kv get team/plain/a/b", code=2)
    typed("holdfast kv put team/plain/c x=1")
    typed("holdfast kv enable-versioning team/plain")
    eventually(lambda: "version" in typed("holdfast kv get team/plain/c").out, "the mount has versions")
    typed("holdfast kv metadata put -custom-metadata=a=1 -custom-metadata=b=2 team/plain/c")
    typed("holdfast kv metadata patch -custom-metadata=c=3 -remove-custom-metadata=a team/plain/c")
    kept = typed("holdfast kv metadata get -field=custom_metadata team/plain/c").out
    assert json.loads(kept) == {"b": "2", "c": "3"}


def test_kv_in_namespace_and_with_single_use_token(running: Running, typed: Typed) -> None:
    typed("holdfast namespace create shop")
    typed("holdfast secrets enable -namespace=shop -path=deep/kv -version=1 kv")
    typed("holdfast kv put -namespace=shop deep/kv/x a=1")
    assert typed("holdfast kv get -field=a shop/deep/kv/x").out == "1"
    assert typed("holdfast kv get -field=a -mount=shop/deep/kv x").out == "1"
    typed("holdfast policy write once -", stdin='path "secret/data/once" { capabilities = ["read"] }')
    typed("holdfast kv put secret/once a=1")
    once = typed("holdfast token create -field=token -policy=once -use-limit=1 -no-default-policy").out
    assert typed("holdfast kv get -field=a secret/once", token=once).out == "1"
    typed("holdfast kv get -field=a secret/once", token=once, code=2)


def test_token_arguments_match_vault_cli(typed: Typed) -> None:
    made = typed("holdfast token create -field=token -policy=default").out
    assert "default" in typed(f"holdfast token lookup {made}").out
    assert "read" in typed("holdfast token capabilities - auth/token/lookup-self", stdin=made).out
    assert "token_duration" in typed(f"holdfast token renew {made}").out
    typed(f"holdfast token revoke -yes {made}")
    typed(f"holdfast token lookup {made}", code=2)
    assert typed("holdfast print token", token=made).out.strip() == made


def test_kv_patch_works_without_patch_capability(typed: Typed) -> None:
    typed(
        "holdfast policy write writer -", stdin='path "secret/data/*" { capabilities = ["read", "create", "update"] }'
    )
    writer = typed("holdfast token create -field=token -policy=writer").out
    typed("holdfast kv put secret/patched a=1 b=2")
    typed("holdfast kv patch -method=patch secret/patched b=3", token=writer, code=2)
    typed("holdfast kv patch secret/patched b=3", token=writer)
    typed("holdfast kv patch -method=rw -remove-data=a secret/patched c=4", token=writer)
    assert json.loads(typed("holdfast kv get -format=json secret/patched").out)["data"]["data"] == {
        "b": "3",
        "c": "4",
    }
    typed("holdfast kv patch -method=rw -cas=1 secret/patched b=5", token=writer, code=2)
    reader = typed("holdfast token create -field=token -policy=default").out
    assert "permission denied" in typed("holdfast kv patch secret/patched b=5", token=reader, code=2).err
    assert "patched" in typed("holdfast kv list -mount=secret").out


def test_auth_help_by_type_and_path(typed: Typed) -> None:
    typed("holdfast auth enable -path=staff approle")
    assert "role_id" in typed("holdfast auth help staff/").out
    assert "username" in typed("holdfast auth help userpass").out
    assert "staffs/" in typed("holdfast auth help staffs", code=2).err


def test_piped_password_logs_in(typed: Typed) -> None:
    typed("holdfast auth enable -path=piped userpass")
    hashed = bcrypt.hashpw(b"the password\n", bcrypt.gensalt(4)).decode()
    typed("holdfast write auth/piped/users/new password=-", stdin="the password\n")
    typed("holdfast write auth/piped/users/imported password_hash=-", stdin=hashed)
    login = "holdfast login -method=userpass -path=piped -no-store password=- username="
    for user in ("new", "imported"):
        typed(login + user, stdin="the password\n", token="")
        typed(login + user, stdin="another password\n", token="", code=2)


def test_wrong_piped_password_counts_once_towards_the_lockout(typed: Typed) -> None:
    typed("holdfast auth enable -path=counted userpass")
    typed("holdfast auth tune -user-lockout-threshold=2 counted")
    typed("holdfast write auth/counted/users/amy password=-", stdin="the password\n")
    login = "holdfast login -method=userpass -path=counted -no-store username=amy password=-"
    for password, code in (("wrong", 2), ("the password", 0), ("wrong", 2), ("wrong", 2), ("the password", 2)):
        typed(login, stdin=f"{password}\n", token="", code=code)


def test_piped_password_logs_in_before_the_nodes_upgrade(typed: Typed, monkeypatch: pytest.MonkeyPatch) -> None:
    typed("holdfast auth enable -path=older userpass")
    typed("holdfast write auth/older/users/amy password=-", stdin="the password")
    # The node appears as 0.9.0, for which a newline is one more character.
    log_in, read_status = Client.login_userpass, Sys.seal_status
    monkeypatch.setattr(Sys, "seal_status", lambda self: dataclasses.replace(read_status(self), version="0.9.0"))
    monkeypatch.setattr(
        Client,
        "login_userpass",
        lambda self, name, password, **options: log_in(self, name, password.replace("\n", "."), **options),
    )
    login = "holdfast login -method=userpass -path=older -no-store username=amy password=-"
    typed(login, stdin="the password\n", token="")


def test_final_newline_of_a_value_is_kept_and_shown(typed: Typed) -> None:
    assert "final newline" in typed("holdfast kv put secret/echoed key=-", stdin="value\n").err
    assert typed("holdfast kv get -field=key secret/echoed").out == "value\n"
    assert typed("holdfast kv get secret/echoed").out.endswith(" value\\n\n")
    assert not typed("holdfast kv patch secret/echoed key=-", stdin="two\nlines\n").err


def test_yaml_value_that_would_be_a_comment_is_rejected(typed: Typed) -> None:
    put = "holdfast kv put -input-format=yaml secret/commented -"
    for text in ("user: shop\npassword: #abc123\n", "user: shop\npasswords:\n- #abc123\n"):
        assert 'begins with "#"' in typed(put, stdin=text, code=1).err
    typed(put, stdin="empty: # none\nport: 1 #one\nnested: #more\n  a: '#b'\n")


def test_failed_verification_exits_with_2(typed: Typed) -> None:
    typed("holdfast secrets enable -path=signing transit")
    typed("holdfast write signing/keys/k type=ed25519")
    signature = typed("holdfast write -field=signature signing/sign/k input=YQ==").out
    for message, code, result in (("YQ==", 0, "true"), ("Yg==", 2, "false")):
        verify = f"holdfast write -field=valid signing/verify/k input={message} signature={signature}"
        assert typed(verify, code=code).out == result
        batch = {"batch_input": [{"input": one, "signature": signature} for one in ("YQ==", message)]}
        typed("holdfast write signing/verify/k -", stdin=json.dumps(batch), code=code)
    assert "not valid" in typed("holdfast write identity/oidc/introspect token=a.b.c", code=2).err

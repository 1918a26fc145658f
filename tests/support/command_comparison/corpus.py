"""The corpus: cases that are generated from Vault's list of commands and flags, and scripts for the rest."""

import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from support.command_comparison.objects import KINDS, PASSWORD, State


class Case(NamedTuple):
    """A shell script, and the object that it acts on."""

    name: str
    script: str
    kind: str = "nothing"
    state: State = State.EXISTS


class Use(NamedTuple):
    """One way to call a command."""

    kind: str
    arguments: str = ""
    flags: Mapping[str, str] = {}
    """How to use a flag, where `FLAGS` does not fit. After " -- " come other arguments."""
    state: State = State.EXISTS
    """The state of the object in the cases for flags."""


FLAGS = {
    "allowed-managed-keys": "=key",
    "allowed-response-headers": "=X-One",
    "audit-non-hmac-request-keys": "=a",
    "audit-non-hmac-response-keys": "=a",
    "cas": "=2",
    "cas-required": "=true",
    "cleanup-dead-servers": " -min-quorum=3",
    "custom-metadata": "=owner=web",
    "dead-server-last-contact-threshold": "=2h",
    "default-lease-ttl": "=1h",
    "delegated-auth-accessors": "=auth_x",
    "delete-version-after": "=3h",
    "description": "='for the web'",
    "detailed": "",
    "display-name": "=job",
    "entity-alias": "=$NAME -role=aliases",
    "explicit-max-ttl": "=2h",
    "external-entropy-access": "",
    "fail-if-not-fulfilled": " -increment=9000h",
    "force": "",
    "force-no-cache": "",
    "format": "=yaml",
    "id": "=$NAME",
    "identity-token-key": "=default",
    "increment": "=2h",
    "last-contact-threshold": "=20s",
    "listing-visibility": "=unauth",
    "local": "",
    "max-lease-ttl": "=2h",
    "max-trailing-logs": "=500",
    "max-versions": "=3",
    "metadata": "=team=web",
    "min-quorum": "=3",
    "mount": "=kv2 -- $NAME/db",
    "no-default-policy": "",
    "no-print": "",
    "no-store": "",
    "options": "=version=2",
    "orphan": "",
    "passthrough-request-headers": "=X-One",
    "path": "=$NAME-moved",
    "period": "=2h",
    "plugin-version": "=v9.9.9",
    "policy": "=default",
    "remove-custom-metadata": "=owner",
    "remove-data": "=list",
    "renewable": "=false",
    "role": "=aliases",
    "seal-wrap": "",
    "server-stabilization-time": "=20s",
    "sync": "",
    "token-only": "",
    "token-type": "=batch",
    "trim-request-trailing-slashes": "",
    "ttl": "=2h",
    "use-limit": "=3",
    "user-lockout-counter-reset-duration": "=1h",
    "user-lockout-disable": "=true",
    "user-lockout-duration": "=1h",
    "user-lockout-threshold": "=3",
    "version": "=1",
    "versions": "=1,2",
}
"""What follows each flag's name in its case."""

_SECRET = "kv2/$NAME/db"
_PLAIN = "kv1/$NAME/db"
_PUT = {"field": "=version", "mount": "=kv2 -- $NAME/db a=new"}
_BY_ACCESSOR = {"accessor": " -format=json -- $ACCESSOR"}
_LOGIN = {"field": "=token_policies", "method": "=userpass", "path": "=userpass"}

USES: Mapping[str, Sequence[Use]] = {
    "read": [Use("secret", "kv2/data/$NAME/db", {"field": "=data"}), Use("entity", "identity/entity/name/$NAME")],
    "write": [
        Use("secret", "kv2/data/$NAME/db @$DIR/request.json", {"field": "=version"}),
        Use("plain secret", f"{_PLAIN} a=1 a=2 file=@$DIR/policy.hcl"),
    ],
    "patch": [Use("secret", "kv2/data/$NAME/db @$DIR/request.json", {"field": "=version"})],
    "delete": [Use("secret", "kv2/data/$NAME/db", {"field": "=a"}), Use("entity", "identity/entity/name/$NAME")],
    "list": [Use("secret", "kv2/metadata/$NAME"), Use("plain secret", "kv1/$NAME/")],
    "unwrap": [Use("wrapping token", "$TOKEN", {"field": "=a"})],
    "login": [Use("user", f"-method=userpass username=$NAME password={PASSWORD}", _LOGIN), Use("token", "$TOKEN")],
    "status": [Use("nothing")],
    "path-help": [Use("engine", "$NAME/")],
    "print token": [Use("nothing")],
    "audit enable": [Use("audit device", "-path=$NAME file file_path=$DIR/new.log", state=State.MISSING)],
    "audit disable": [Use("audit device", "$NAME")],
    "audit list": [Use("audit device")],
    "auth enable": [
        Use("auth method", "-path=$NAME userpass", {"plugin-name": "=userpass -- -path=$NAME plugin"}, State.MISSING)
    ],
    "auth disable": [Use("auth method", "$NAME")],
    "auth help": [Use("auth method", "$NAME/")],
    "auth list": [Use("auth method")],
    "auth move": [Use("auth method", "auth/$NAME auth/$NAME-moved")],
    "auth tune": [Use("auth method", "$NAME")],
    "kv get": [Use("secret", _SECRET, {"field": "=list"}), Use("plain secret", _PLAIN)],
    "kv put": [Use("secret", f"{_SECRET} a=new", _PUT), Use("plain secret", f"{_PLAIN} a=new")],
    "kv patch": [Use("secret", f"{_SECRET} a=new", _PUT | {"method": "=rw"}), Use("plain secret", f"{_PLAIN} a=new")],
    "kv list": [Use("secret", "kv2/$NAME", {"mount": "=kv2 -- $NAME"}), Use("plain secret", "kv1/$NAME")],
    "kv delete": [Use("secret", _SECRET, {"field": "=a"}), Use("plain secret", _PLAIN)],
    "kv undelete": [Use("secret", f"-versions=2 {_SECRET}", {"mount": "=kv2 -- -versions=2 $NAME/db"})],
    "kv destroy": [Use("secret", f"-versions=2 {_SECRET}", {"mount": "=kv2 -- -versions=2 $NAME/db"})],
    "kv rollback": [
        Use("secret", f"-version=1 {_SECRET}", {"mount": "=kv2 -- -version=1 $NAME/db", "version": f"=9 -- {_SECRET}"})
    ],
    "kv enable-versioning": [Use("engine", "$NAME")],
    "kv metadata get": [Use("secret", _SECRET), Use("plain secret", _PLAIN)],
    "kv metadata put": [Use("secret", _SECRET)],
    "kv metadata patch": [Use("secret", _SECRET)],
    "kv metadata delete": [Use("secret", _SECRET)],
    "lease lookup": [Use("lease", "$LEASE")],
    "lease renew": [Use("lease", "$LEASE")],
    "lease revoke": [
        Use("lease", "-sync $LEASE", {"force": " -- -prefix ssh/creds/$NAME", "prefix": " -sync -- ssh/creds/$NAME"}),
        Use("lease", "-sync -prefix ssh/creds/$NAME"),
    ],
    "operator key-status": [Use("nothing")],
    "operator members": [Use("nothing")],
    "operator rotate": [Use("nothing")],
    "operator raft list-peers": [Use("nothing")],
    "operator raft remove-peer": [Use("nothing", "unknown")],
    "operator raft autopilot get-config": [Use("nothing")],
    "operator raft autopilot set-config": [Use("nothing")],
    "operator raft autopilot state": [Use("nothing")],
    "operator raft snapshot save": [Use("nothing", "$DIR/policy.hcl")],
    "plugin list": [Use("nothing", "auth")],
    "plugin info": [Use("nothing", "auth userpass", {"field": "=name", "version": "=v9.9.9"})],
    "plugin deregister": [Use("nothing", "secret unknown", {"version": "=v9.9.9"})],
    "plugin register": [
        Use(
            "nothing",
            f"-sha256={'0' * 64} secret unknown",
            {"args": "=a", "command": "=file", "env": "=A=b", "sha256": "=0 -- secret unknown", "version": "=v9.9.9"},
        )
    ],
    "plugin reload": [
        Use(
            "engine",
            "-mounts=$NAME/",
            {"mounts": "=kv1/ -- ", "plugin": "=unknown -- ", "scope": "=global", "type": "=secret -- -plugin=unknown"},
        )
    ],
    "policy read": [Use("policy", "$NAME")],
    "policy write": [Use("policy", "$NAME $DIR/policy.hcl")],
    "policy delete": [Use("policy", "$NAME")],
    "policy list": [Use("policy")],
    "policy fmt": [Use("nothing", "$DIR/policy.hcl")],
    "secrets enable": [
        Use("engine", "-path=$NAME kv", {"plugin-name": "=kv -- -path=$NAME plugin", "version": "=2"}, State.MISSING),
        Use("engine", "-path=$NAME kv-v2"),
    ],
    "secrets disable": [Use("engine", "$NAME")],
    "secrets list": [Use("engine")],
    "secrets move": [Use("engine", "$NAME $NAME-moved")],
    "secrets tune": [Use("engine", "$NAME", {"version": "=2"})],
    "token create": [Use("nothing", "-policy=reader", {"field": "=token_policies", "type": "=batch"})],
    "token lookup": [Use("token", "$TOKEN", _BY_ACCESSOR), Use("token", "-accessor $ACCESSOR")],
    "token renew": [Use("token", "$TOKEN", _BY_ACCESSOR), Use("token", "-accessor $ACCESSOR")],
    "token revoke": [
        Use("token", "$TOKEN", {"accessor": " -- $ACCESSOR", "mode": "=orphan", "self": " -- $TOKEN"}),
        Use("token", "-accessor $ACCESSOR"),
    ],
    "token capabilities": [Use("token", "$TOKEN kv2/a", {"accessor": " -format=json -- $ACCESSOR kv2/a"})],
    "transit import": [Use("nothing", f"transit/keys/$NAME {'A' * 43}= type=aes256-gcm96")],
    "transit import-version": [Use("nothing", f"transit/keys/$NAME {'A' * 43}=")],
}
"""How each command is called. Its flags are tried in the first use."""

GLOBAL_FLAGS = {
    "address": "=$VAULT_ADDR",
    "agent-address": "=$VAULT_ADDR",
    "ca-cert": "=$CA_FILE",
    "ca-path": "=$CA_DIRECTORY",
    "client-cert": "=$DIR/missing",
    "client-key": "=$DIR/missing",
    "disable-redirects": "",
    "header": "=X-One=1",
    "mfa": "=method:123456",
    "namespace": "=root",
    "non-interactive": "",
    "output-curl-string": "",
    "output-policy": "",
    "policy-override": "",
    "tls-server-name": "=localhost",
    "tls-skip-verify": "",
    "wrap-ttl": "=5m",
}
"""The flags of every command, which are tried with `read`."""


UNCOMPARED_FLAGS = (
    "operator generate-root -dr-token",
    "operator init -pgp-keys",
    "operator init -root-token-pgp-key",
    "operator init -recovery-pgp-keys",
    "operator init -recovery-shares",
    "operator init -recovery-threshold",
    "operator init -stored-shares",
    "read -snapshot-id",
    "list -snapshot-id",
)
"""These need Vault Enterprise, or another uninitialized server."""


def _scripts(group: str, *scripts: str, kind: str = "nothing") -> list[Case]:
    return [Case(f"{group}: {' '.join(script.split())}", script, kind) for script in scripts]


_KEY = '"$(jq -r .unseal_keys_b64[{}] $SHARED/init.json)"'.format
_NONCE = '-nonce="$(jq -r .nonce $SHARED/attempt.json)"'

FIRST = _scripts(
    "new node",
    "vault status",
    "vault status -format=json",
    "vault operator init -status",
    "vault operator init -status -format=json",
    "vault operator unseal key",
    "vault operator init -key-shares=1 -key-threshold=2",
    "vault operator init -key-shares=3 -key-threshold=2 -format=json | tee $SHARED/init.json",
    "vault operator init",
    "vault operator init -status",
    "vault status",
    "vault status -format=json",
    "vault secrets list",
    f"vault operator unseal {_KEY(0)}",
    "vault operator unseal -reset",
    f"vault operator unseal -format=json {_KEY(0)}",
    f"vault operator unseal {_KEY(1)} | grep Sealed",
)
"""These run in order, and leave the node unsealed."""

WITHOUT_AUDIT = _scripts("no device", "vault audit list", "vault audit list -format=json")

SCRIPTS = [
    *_scripts(
        "secret",
        f"vault kv get -field=data -format=json {_SECRET}",
        f"vault kv get -field=map {_SECRET}",
        f"vault kv get -field=unknown {_SECRET}",
        f"vault kv get -wrap-ttl=5m {_SECRET}",
        f"vault kv get -wrap-ttl=5m -format=json {_SECRET}",
        f"vault unwrap -field=data $(vault kv get -wrap-ttl=5m -field=wrapping_token {_SECRET})",
        "vault kv get -field=a kv2/$NAME//db",
        "vault kv get -field=a kv2/data/$NAME/db",
        "vault kv list kv2",
        f"vault kv put -cas=1 {_SECRET} a=new",
        f"vault kv put {_SECRET}",
        f"printf 'two\\nlines\\n' | vault kv put {_SECRET} a=- > /dev/null && vault kv get -field=a {_SECRET}",
        f"""echo '{{"n": 1.50}}' | vault kv put {_SECRET} - > /dev/null && vault kv get -field=n {_SECRET}""",
        f"VAULT_FORMAT=json vault kv get {_SECRET}",
        f"VAULT_TOKEN=wrong vault kv get {_SECRET}",
        f"vault read {_SECRET}",
        "vault read -format=raw kv2/data/$NAME/db",
        "vault read kv2/data/$NAME/db version=1",
        kind="secret",
    ),
    *_scripts(
        "plain secret",
        f"vault kv get -field=data -format=json {_PLAIN}",
        f"vault read -field=refresh_interval {_PLAIN}",
        f"vault read {_PLAIN}",
        kind="plain secret",
    ),
    *_scripts(
        "mount without options",
        "vault kv put $NAME/a b=c && vault kv get $NAME/a",
        "vault kv put -mount=$NAME/folder a b=c > /dev/null && vault kv list $NAME",
        "vault kv get unknown/a",
        kind="engine",
    ),
    *_scripts(
        "token",
        "VAULT_TOKEN=$TOKEN vault token lookup -format=json | jq '.data.id == env.TOKEN'",
        "VAULT_TOKEN=$TOKEN vault token renew -format=json | jq '.auth.client_token == env.TOKEN'",
        "VAULT_TOKEN=$TOKEN vault token revoke -self",
        "VAULT_TOKEN=$TOKEN vault token capabilities kv2/a",
        "VAULT_TOKEN=$TOKEN vault secrets list",
        "unset VAULT_TOKEN; vault login -no-print $TOKEN; [ $(wc -c < ~/.vault-token) = ${#TOKEN} ]",
        "unset VAULT_TOKEN; vault login -no-print $TOKEN; vault print token",
        "unset VAULT_TOKEN; echo $TOKEN > ~/.vault-token; chmod 644 ~/.vault-token; vault token capabilities kv2/a",
        "unset VAULT_TOKEN; echo $TOKEN | vault login -field=token_policies -",
        "HOLDFAST_TOKEN=$TOKEN BAO_FORMAT=json vault token capabilities kv2/a",
        "unset VAULT_TOKEN; vault print token",
        """unset VAULT_TOKEN
        printf '#!/bin/sh\\ncase $1 in get) cat ~/kept;; store) cat > ~/kept;; esac; true' > ~/helper; chmod +x ~/helper
        echo "token_helper = \\"$HOME/helper\\"" > ~/.vault
        vault login -no-print $TOKEN && ! test -e ~/.vault-token && vault token capabilities kv2/a""",
        kind="token",
    ),
    *_scripts(
        "user",
        f"vault write auth/userpass/login/$NAME password={PASSWORD}",
        "vault login -method=userpass username=$NAME password=wrong",
        f"vault login -method=userpass -wrap-ttl=5m -no-store username=$NAME password={PASSWORD}",
        f"vault unwrap $(vault login -method=userpass -wrap-ttl=5m -token-only username=$NAME password={PASSWORD})",
        kind="user",
    ),
    *_scripts(
        "general",
        "vault version | cut -c1-11",
        "vault unknown",
        "vault read -unknown sys/mounts",
        "vault read",
        "vault read unknown/path",
        "vault write kv1/a",
        "vault write ssh/creds/otp ip=127.0.0.1",
        "vault write -field=lease_id ssh/creds/otp ip=127.0.0.1",
        "vault list -detailed ssh/roles | head -2",
        "vault lease revoke ssh/creds/otp/unknown",
        "vault token revoke -mode=path ssh/creds/unknown",
        "vault token create -wrap-ttl=5m -policy=reader",
        "vault token create -policy=unknown",
        "vault operator raft autopilot set-config -cleanup-dead-servers=false",
        "VAULT_ADDR=http://127.0.0.1:1 VAULT_MAX_RETRIES=0 vault status",
        "VAULT_ADDR=http://127.0.0.1:1 VAULT_MAX_RETRIES=0 vault read sys/mounts",
        "VAULT_ADDR=http://127.0.0.1:1 VAULT_MAX_RETRIES=0 vault operator init -status",
        "VAULT_ADDR=http://127.0.0.1:1 vault policy fmt $DIR/policy.hcl",
    ),
]

_ROOT = "vault operator generate-root"
_CANCEL_ROOT = f'vault delete sys/generate-root/attempt nonce="$({_ROOT} -status -format=json | jq -r .nonce)"'
"""Holdfast wants the nonce of a new attempt, which Vault's -cancel does not send."""
_REKEY = "vault operator rekey"
_NEW_KEY = '"$(jq -r .keys_base64[0] $SHARED/keys.json)"'
_VERIFICATION = '-verify -nonce="$(jq -r .verification_nonce $SHARED/keys.json)"'

LAST = [
    *_scripts(
        "root token",
        f"{_ROOT} -status",
        f"{_ROOT} -cancel",
        f"{_ROOT} -generate-otp > /dev/null",
        f"{_ROOT} -nonce=unknown {_KEY(0)}",
        f"{_ROOT} -init",
        f"{_ROOT} -init",
        _CANCEL_ROOT,
        f"{_ROOT} -init -otp=$({_ROOT} -generate-otp) -format=json && {_CANCEL_ROOT} > /dev/null",
        f"{_ROOT} -init -pgp-key=$SHARED/missing",
        f"{_ROOT} -init -format=json | tee $SHARED/attempt.json",
        f"{_ROOT} {_NONCE} {_KEY(0)}",
        f"echo {_KEY(1)} | {_ROOT} {_NONCE} - | tee $SHARED/encoded",
        f"""VAULT_TOKEN=$({_ROOT} -otp=$(jq -r .otp $SHARED/attempt.json) \\
            -decode=$(awk '/^Encoded Token/ {{print $3}}' $SHARED/encoded)) vault token capabilities a""",
    ),
    *_scripts(
        "rekey",
        f"{_REKEY} -status",
        f"{_REKEY} -status -target=barrier -format=json",
        f"{_REKEY} -cancel",
        f"{_REKEY} -backup-retrieve",
        f"{_REKEY} -backup-delete",
        f"{_REKEY} -init -backup -pgp-keys=$SHARED/missing",
        f"{_REKEY} -init",
        f"{_REKEY} -cancel",
        f"{_REKEY} -cancel -nonce=$({_REKEY} -status -format=json | jq -r .nonce)",
        f"{_REKEY} -init -verify -key-shares=1 -key-threshold=1 -format=json | tee $SHARED/attempt.json",
        f"{_REKEY} {_NONCE} {_KEY(0)}",
        f"{_REKEY} {_NONCE} -format=json {_KEY(1)} | tee $SHARED/keys.json",
        f"{_REKEY} -verify -status",
        f"{_REKEY} {_VERIFICATION} {_NEW_KEY}",
        f"{_REKEY} -init -key-shares=1 -key-threshold=1 -format=json | tee $SHARED/attempt.json",
        f"echo {_NEW_KEY} | {_REKEY} {_NONCE} - | tee $SHARED/keys.txt",
    ),
    *_scripts(
        "snapshot",
        "vault operator raft snapshot save $SHARED/saved",
        "vault operator raft snapshot inspect $SHARED/saved",
        "vault operator raft snapshot restore $DIR/policy.hcl",
        "vault operator raft snapshot restore $SHARED/missing",
        "vault operator raft snapshot restore -force -format=json $SHARED/saved",
    ),
    *_scripts(
        "sealing",
        "until vault secrets list > /dev/null 2>&1; do sleep 1; done; vault operator seal",
        "until vault status | grep 'Sealed *true'; do sleep 1; done",
        "vault operator unseal $(awk '/^Key 1:/ {print $NF}' $SHARED/keys.txt) | grep Sealed",
        "until vault secrets list > /dev/null 2>&1; do sleep 1; done; vault operator step-down",
    ),
]
"""These run in order, and replace the unseal keys."""


def list_commands(program: str, words: Sequence[str] = ()) -> Iterator[tuple[str, list[str]]]:
    """Yield each of Vault's commands with its flags, from its help."""
    result = subprocess.run([program, *words, "-h"], capture_output=True, text=True, check=False)
    text = f"{result.stdout}{result.stderr}\n"
    lists = re.findall(r"(?:Subcommands|Common commands|Other commands):\n((?:    .*\n)+)", text)
    flags = sorted(set(re.findall(r"^  -([a-z][\w-]*)", text, re.MULTILINE)))
    if flags or not lists:
        yield " ".join(words), flags
    for line in "".join(lists).splitlines():
        yield from list_commands(program, [*words, line.split()[0]])


def generate(commands: Mapping[str, Sequence[str]]) -> Iterator[Case]:
    """Yield the cases for Vault's commands: each use in each state and format, and each flag that has an example."""
    for command, uses in USES.items():
        flags = commands[command]
        for use in uses:
            for state in State if KINDS[use.kind].end else [State.EXISTS]:
                for flag in ("", "-format=json")[: 1 + ("format" in flags)]:
                    yield _case(command, flag, use.arguments, use.kind, state)
        use = uses[0]
        examples = FLAGS | dict(use.flags) | (GLOBAL_FLAGS if command == "read" else {})
        for flag in flags:
            if flag in examples:
                value, has_arguments, arguments = examples[flag].partition(" -- ")
                yield _case(
                    command, f"-{flag}{value}", arguments if has_arguments else use.arguments, use.kind, use.state
                )


def _case(command: str, flag: str, arguments: str, kind: str, state: State) -> Case:
    script = " ".join(filter(None, ("vault", command, flag, arguments)))
    return Case(f"{kind} {state}: {script}", script, kind, state)

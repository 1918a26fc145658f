"""Mounts secrets engines with random settings. Each function returns requests, some of which Vault rejects."""

import base64
from random import Random
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.installations.traffic import Request
from support.processes.running import eventually
from support.servers.postgres import CREATION
from support.vault.vault_snapshots import Api
from support.vault.vault_versions import ec_key, is_oldest

TEAMS = ("shop", "billing", "ops")
_TEXT = base64.b64encode(b"plaintext").decode()


def some(rng: Random, **choices: list[Any]) -> dict[str, Any]:
    """Return about half of the parameters, each with one of its values."""
    return {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.5}


def _choose_key_type(vault: Api, rng: Random, *types: str, later: str) -> str:
    """later: a type that the oldest Vault lacks."""
    return rng.choice(types if is_oldest(vault) else (*types, later))


def _mount(vault: Api, rng: Random, path: str, type_: str, **options: str) -> None:
    tuning = some(rng, default_lease_ttl=["2h", "30h"], max_lease_ttl=["200h", "9000h"])
    vault.write(f"sys/mounts/{path}", type=type_, options=options, config=tuning)


def add_kv(vault: Api, rng: Random, path: str) -> list[Request]:
    is_versioned = rng.random() < 0.6
    _mount(vault, rng, path, "kv", version="2" if is_versioned else "1")
    data, metadata = (f"{path}/data", f"{path}/metadata") if is_versioned else (path, path)
    if is_versioned:
        config = {"max_versions": rng.choice([0, 3])}
        eventually(lambda: vault.request("POST", f"{path}/config", config).ok, "KV is ready")
    requests = [Request("LIST", f"{metadata}/")]
    for team in TEAMS:
        for name in rng.sample(["db", "api/key", "Zürich", "a b", "tls.pem"], 2):
            secret = {"value": rng.choice([f"plaintext-{rng.random()}", 42, [1, None], {"é": True}, "x" * 70_000])}
            body = {"data": secret} if is_versioned else secret | some(rng, ttl=["3h"])
            vault.write(f"{data}/{team}/{name}", **body)
            requests += [Request("GET", f"{data}/{team}/{name}"), Request("POST", f"{data}/{team}/{name}", body)]
        requests.append(Request("LIST", f"{metadata}/{team}{rng.choice(['', '/'])}"))
        requests.append(Request("GET", f"{data}/{team}/{rng.choice(['missing', ''])}"))
    return requests


def add_transit(vault: Api, rng: Random, path: str) -> list[Request]:
    _mount(vault, rng, path, "transit")
    requests = []
    for team in TEAMS:
        type_ = _choose_key_type(
            vault, rng, "aes256-gcm96", "chacha20-poly1305", "ed25519", "ecdsa-p256", later="aes128-gcm96"
        )
        context = {"context": _TEXT} if type_ != "ecdsa-p256" and rng.random() < 0.3 else {}
        vault.write(f"{path}/keys/{team}", type=type_, derived=bool(context), **some(rng, exportable=[True]))
        if type_.startswith(("ed", "ec")):
            body = {"input": _TEXT, **context}
            signature = vault.write(f"{path}/sign/{team}", **body)["data"]["signature"]
            bodies = {"sign": body, "verify": body | {"signature": signature}}
        else:
            item = {"plaintext": _TEXT, **context}
            old = {"ciphertext": vault.write(f"{path}/encrypt/{team}", **item)["data"]["ciphertext"], **context}
            batch = {"batch_input": [item] * rng.choice([2, 1500])}
            bodies = {"encrypt": rng.choice([item, batch]), "decrypt": old, "rewrap": old}
        if rng.random() < 0.5:
            vault.write(f"{path}/keys/{team}/rotate")
            vault.write(f"{path}/keys/{team}/config", min_decryption_version=rng.choice([1, 1, 2]))
        bodies["hmac"] = {"input": _TEXT}
        requests += [Request("POST", f"{path}/{action}/{team}", body) for action, body in bodies.items()]
    return requests


def add_pki(vault: Api, rng: Random, path: str) -> list[Request]:
    _mount(vault, rng, path, "pki")
    key_type = _choose_key_type(vault, rng, "ec", "rsa", later="ed25519")
    authority = {"common_name": f"CA of {path}", **(ec_key(vault) if key_type == "ec" else {"key_type": key_type})}
    limits = some(rng, permitted_dns_domains=["example.test"], max_path_length=[0])
    if rng.random() < 0.5:
        vault.write(f"{path}/root/generate/internal", ttl="8000h", **authority, **limits)
    else:
        csr = vault.write(f"{path}/intermediate/generate/internal", **authority)["data"]["csr"]
        signed = vault.write("pki/root/sign-intermediate", csr=csr, ttl="600h", use_csr_values=True, **limits)["data"]
        chain = signed.get("ca_chain") or [signed["certificate"], signed["issuing_ca"]]
        vault.write(f"{path}/intermediate/set-signed", certificate="\n".join(chain))
    if not is_oldest(vault):
        vault.write(f"{path}/issuer/default", leaf_not_after_behavior=rng.choice(["err", "truncate", "permit"]))
    vault.write(f"{path}/config/urls", **some(rng, crl_distribution_points=["http://127.0.0.1:1/crl"]))
    requests = []
    for team in TEAMS:
        settings = some(
            rng,
            ttl=["1h", "24h"],
            max_ttl=["48h"],
            allow_bare_domains=[True],
            allow_wildcard_certificates=[False],
            client_flag=[False],
            generate_lease=[True],
            organization=["Example", "B,A"],
            ou=[team],
        )
        domain = f"{team}.example.test"
        allowed = {"allowed_domains": domain, "allow_subdomains": True, "allow_ip_sans": True}
        vault.write(f"{path}/roles/{team}", **allowed, **ec_key(vault), **settings)
        for name in (f"web.{domain}", rng.choice([domain, f"*.{domain}", "other.test"])):
            body = {"common_name": name, **some(rng, ttl=["5h", "100h"], ip_sans=["10.0.0.1"])}
            requests.append(Request("POST", f"{path}/issue/{team}", body))
    return requests


def add_ssh(vault: Api, rng: Random, path: str) -> list[Request]:
    _mount(vault, rng, path, "ssh")
    vault.write(f"{path}/config/ca", key_type=rng.choice(["ed25519", "ec"]))
    key = ed25519.Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    requests = []
    for team in TEAMS:
        settings = some(rng, ttl=["1h"], max_ttl=["48h"], default_user=[team], default_extensions=[{"permit-pty": ""}])
        users = rng.choice(["*", f"{team},deploy"])
        vault.write(
            f"{path}/roles/{team}", key_type="ca", allow_user_certificates=True, allowed_users=users, **settings
        )
        for principals in ("deploy", rng.choice(["root", None])):
            body = {"public_key": key.decode(), **({"valid_principals": principals} if principals else {})}
            requests.append(Request("POST", f"{path}/sign/{team}", body | some(rng, ttl=["3h", "100h"])))
    return requests


def add_totp(vault: Api, rng: Random, path: str) -> list[Request]:
    _mount(vault, rng, path, "totp")
    for team in TEAMS:
        vault.write(f"{path}/keys/{team}", key="JBSWY3DPEHPK3PXP", **some(rng, digits=[8], algorithm=["SHA256"]))
    return [Request("GET", f"{path}/code/{team}") for team in TEAMS]


def add_unsupported(vault: Api, rng: Random, path: str) -> list[Request]:
    """Mount a type that Holdfast lacks, so that the rehearsal has something to predict."""
    _mount(vault, rng, path, "nomad")
    vault.write(f"{path}/role/ops", policies="deploy")
    return [Request("GET", f"{path}/role/ops")]


def add_database_roles(vault: Api, rng: Random) -> list[Request]:
    """Add roles to the connection of `rollback_model.set_up`."""
    for team in TEAMS:
        ttls = some(rng, default_ttl=["1h", "6h"], max_ttl=["24h"])
        vault.write(f"database/roles/{team}", db_name="shop", creation_statements=CREATION, **ttls)
    return [Request("GET", f"database/creds/{team}") for team in TEAMS]


def add_identity_tokens(vault: Api, rng: Random) -> list[Request]:
    if rng.random() < 0.5:
        vault.write("identity/oidc/config", issuer="https://id.example.test")
    vault.write("identity/oidc/key/signer", algorithm=rng.choice(["ES256", "EdDSA"]), allowed_client_ids="*")
    for team in TEAMS:
        settings = some(rng, ttl=["1h"], template=['{"team": {{identity.entity.metadata.team}}}'])
        vault.write(f"identity/oidc/role/{team}", key="signer", **settings)
    return [Request("GET", f"identity/oidc/token/{team}") for team in TEAMS]

"""Translates the `seal` blocks into auto-unseal providers."""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from holdfast.common.references import resolve
from holdfast.server.vault_config.reader import Block


class _Setting(NamedTuple):
    """A seal setting. target: its name in node.yaml. override, fallback: environment variables, as in `Block.text`."""

    name: str
    target: str
    override: str = ""
    fallback: str = ""
    required: bool = False


_KEYS: Mapping[str, tuple[_Setting, ...]] = {
    "awskms": (
        _Setting("kms_key_id", "key_id", "VAULT_AWSKMS_SEAL_KEY_ID", required=True),
        _Setting("region", "region", fallback="AWS_REGION"),
        _Setting("endpoint", "endpoint", fallback="AWS_KMS_ENDPOINT"),
    ),
    "azurekeyvault": (
        _Setting("vault_name", "vault", "VAULT_AZUREKEYVAULT_VAULT_NAME", required=True),
        _Setting("key_name", "key", "VAULT_AZUREKEYVAULT_KEY_NAME", required=True),
    ),
    "gcpckms": (
        _Setting("project", "project", fallback="GOOGLE_PROJECT", required=True),
        _Setting("region", "region", fallback="GOOGLE_REGION", required=True),
        _Setting("key_ring", "key_ring", "VAULT_GCPCKMS_SEAL_KEY_RING", required=True),
        _Setting("crypto_key", "crypto_key", "VAULT_GCPCKMS_SEAL_CRYPTO_KEY", required=True),
    ),
    "transit": (
        _Setting("address", "address", fallback="VAULT_ADDR", required=True),
        _Setting("key_name", "key", "VAULT_TRANSIT_SEAL_KEY_NAME", required=True),
        _Setting("mount_path", "mount", "VAULT_TRANSIT_SEAL_MOUNT_PATH"),
        _Setting("namespace", "namespace", fallback="VAULT_NAMESPACE"),
    ),
    "pkcs11": (
        _Setting("token_label", "token", "VAULT_HSM_TOKEN_LABEL", required=True),
        _Setting("key_label", "key", "VAULT_HSM_KEY_LABEL", required=True),
    ),
}
"""For each seal type, the settings that identify the key."""

_AES_MECHANISM = re.compile(r"0x0*108[2-8]|422[6-9]|423[0-2]|(CKM_)?AES[_-].+", re.IGNORECASE)
"""The PKCS#11 mechanisms that encrypt with an AES key, by number or name. The provider uses such a key with AES-GCM."""


def read_seals(top: Block) -> dict[str, Any]:
    """Return the section `seal`: this node's credentials, and the keys that wrap the root key."""
    blocks = top.blocks("seal", labelled=True)
    if not blocks and (kind := top.reader.variable("VAULT_SEAL_TYPE")[1]):
        blocks = [Block(top.reader, "seal", kind, (top.reader.path, 0), [])]
    providers: dict[str, Any] = {}
    keys: dict[str, Any] = {}
    for block in blocks:
        if block.label == "shamir":
            for key in block.keys:
                block.warn(key, "ignored: this block has no settings")
            continue
        if block.flag("disabled"):
            block.warn("disabled", "the seal is not added; remove an existing provider with `operator seal-provider`")
        elif block.label not in _KEYS:
            block.substitute(
                "", f"the supported seals are {', '.join(_KEYS)} and key shares", "the node is unsealed with key shares"
            )
        else:
            name = block.text("name") or block.label
            if name in keys:
                block.reject("name", "two seals have the same name")
            keys[name] = _read_key(block)
            providers[name] = {"type": block.label, **_read_credentials(block, keys[name])}
            block.explain("", f"is now the auto-unseal provider {name}; `operator init` also returns key shares")
            block.finish()
    return {"on_quorum_return": "auto", "providers": providers, "provider_keys": keys} if providers else {}


def _read_key(block: Block) -> dict[str, str]:
    key = {}
    for setting in _KEYS[block.label]:
        try:
            text = block.text(setting.name, override=setting.override, fallback=setting.fallback)
            value = resolve(text, block.reader.environment).rstrip("/")
        except ValueError as error:
            block.reject(setting.name, str(error))
            continue
        if value:
            key[setting.target] = value
        elif setting.required:
            block.reject(setting.name, "missing")
    if "endpoint" in key and "://" not in key["endpoint"]:
        key["endpoint"] = f"https://{key['endpoint']}"
    if portless := re.fullmatch(r"http(s?)://(\[.+\]|[^:/]+)", key.get("address", "")):
        key["address"] += ":443" if portless[1] else ":80"  # as in Vault; the provider's own default is 8200
    return key


def _read_credentials(block: Block, key: Mapping[str, str]) -> dict[str, Any]:
    """Return the provider's entry in `seal.providers`. Secrets and references to secrets are not resolved here."""
    entry: dict[str, Any]
    if block.label == "awskms":
        entry = {name: block.text(name) for name in ("access_key", "secret_key", "session_token")}
    elif block.label == "azurekeyvault":
        entry = {name: block.text(name) for name in ("tenant_id", "client_id", "client_secret")}
        entry["secret_file"] = block.file("secret_file")
        if not (entry["client_secret"] or entry["secret_file"]):
            entry = _without_application_secret(block, entry)
        if block.text("environment").lower() not in ("", "azurepubliccloud"):
            block.reject("environment", "write the vault's full URL as vault_name, and remove this setting")
    elif block.label == "gcpckms":
        entry = {"credentials_file": block.file("credentials", fallback="GOOGLE_CREDENTIALS")}
    elif block.label == "transit":
        entry = _read_secret(block, "token", "VAULT_TRANSIT_SEAL_TOKEN", "VAULT_TOKEN") | {
            "ca_file": block.file("tls_ca_cert", fallback="VAULT_CACERT"),
            "tls_skip_verify": block.flag("tls_skip_verify"),
            "renew_token": not block.flag("disable_renewal"),
        }
    else:
        entry = _read_secret(block, "pin", "VAULT_HSM_PIN") | {"module": block.text("lib", override="VAULT_HSM_LIB")}
        if not entry["module"]:
            block.reject("lib", "missing")
        mechanism = block.text("mechanism", override="VAULT_HSM_MECHANISM")
        if mechanism and not _AES_MECHANISM.fullmatch(mechanism):
            block.reject("mechanism", "only an AES key is supported: name one in key_label, and remove this setting")
    # The node uses plain HTTP only for an address in its own configuration.
    entry |= {name: key[name] for name in ("address", "endpoint") if key.get(name, "").startswith("http://")}
    return {name: value for name, value in entry.items() if value}


def _without_application_secret(block: Block, entry: Mapping[str, str]) -> dict[str, str]:
    """Return the entry for a managed identity, or an empty entry if Azure's default chain has the credentials."""
    environment = block.reader.environment
    if environment.get("AZURE_CLIENT_SECRET") or environment.get("AZURE_FEDERATED_TOKEN_FILE"):
        for name in ("tenant_id", "client_id"):
            if entry[name] and not environment.get(f"AZURE_{name.upper()}"):
                block.reject(name, f"the secret is in the environment, so set AZURE_{name.upper()} there too")
        return {}
    return {"client_id": entry["client_id"]}


def _read_secret(block: Block, name: str, *variables: str) -> dict[str, Any]:
    """Return the source of a secret: a file, the block itself or the first environment variable that is set."""
    file, inline = block.file(f"{name}_file"), block.text(name)
    if file or inline:
        return {f"{name}_file": file} if file else {name: inline}
    for variable, value in map(block.reader.variable, variables):
        if value:
            return {f"{name}_env": variable}
    block.warn(name, f"not set, so auto-unseal fails unless the node has the environment variable {variables[-1]}")
    return {f"{name}_env": variables[-1]}

"""The transit and TOTP engines. `test_engines_transit_vault.py` compares ciphertexts and RSA keys."""

import base64

from support.differential import Servers, Session

DATA = "aGVsbG8="


def test_transit(servers: Servers) -> None:
    with servers.compare("transit") as api:
        api.post("sys/mounts/transit", type="transit")
        api.list("transit/keys", error="")
        for key_type in ("aes256-gcm96", "chacha20-poly1305", "ecdsa-p256", "ed25519"):
            use_key(api, key_type)
        send_batches(api)
        reject_requests(api)
        fail_internally(api)
        use_asymmetric_keys(api)
        api.get("transit/cache-config")
        api.configure("transit/cache-config", size=500)
        api.reject("transit/cache-config", "size must be 0 or a value greater or equal to 10", size=5)
        api.configure("transit/config/keys", disable_upsert=True)
        api.post("transit/random/16", format="hex")
        api.post("transit/hash/sha2-512", input=DATA)


def use_key(api: Session, name: str) -> None:
    api.configure(f"transit/keys/{name}", type=name, exportable=True, allow_plaintext_backup=True)
    api.post(f"transit/keys/{name}/rotate")
    hmac = api.post(f"transit/hmac/{name}", input=DATA)["data.hmac"]
    api.post(f"transit/verify/{name}", input=DATA, hmac=hmac)
    if name.startswith("e"):
        for salt_length in ("auto", "Hash", 20, "+20", -1):
            signature = api.post(f"transit/sign/{name}", input=DATA, salt_length=salt_length)["data.signature"]
        api.post(f"transit/verify/{name}", input=DATA, signature=signature)
        api.get(f"transit/export/public-key/{name}")
    else:
        ciphertext = api.post(f"transit/encrypt/{name}", plaintext=DATA)["data.ciphertext"]
        api.post(f"transit/decrypt/{name}", ciphertext=ciphertext)
        api.post(f"transit/rewrap/{name}", ciphertext=ciphertext)
        api.post(f"transit/datakey/plaintext/{name}")
    api.get(f"transit/export/hmac-key/{name}/1")
    api.post(f"transit/restore/{name}-copy", backup=api.get(f"transit/backup/{name}")["data.backup"])
    api.post(f"transit/keys/{name}/config", deletion_allowed=True, min_decryption_version=2, min_encryption_version=2)
    api.post(f"transit/keys/{name}/trim", min_available_version=2)
    api.list("transit/keys")
    api.delete(f"transit/keys/{name}")


def send_batches(api: Session) -> None:
    encrypted = api.post("transit/encrypt/batch", batch_input=[{"plaintext": DATA, "reference": "a", "unknown": "x"}])
    rewrapped = api.post("transit/rewrap/batch", batch_input=encrypted["data.batch_results"])
    decrypted = api.post("transit/decrypt/batch", batch_input=rewrapped["data.batch_results"])
    api.post("transit/encrypt/batch", batch_input=decrypted["data.batch_results"])
    signed = api.post("transit/sign/ed25519-copy", batch_input=[{"input": DATA}])
    items = signed.derive("data.batch_results", lambda results: [{"input": DATA, **results[0], "key_version": "2"}])
    api.post("transit/verify/ed25519-copy", batch_input=items)


def reject_requests(api: Session) -> None:
    ciphertext = api.post("transit/encrypt/old", plaintext=DATA)["data.ciphertext"]
    api.reject("transit/decrypt/absent", "encryption key not found", ciphertext=ciphertext)
    api.reject("transit/sign/absent", "key not found", input=DATA)
    api.reject("transit/decrypt/batch", "cipher: message authentication failed", ciphertext=ciphertext)
    api.reject("transit/decrypt/old", "invalid ciphertext: no prefix", ciphertext=DATA)
    api.reject("transit/decrypt/old", "version is too new", ciphertext=f"vault:v9:{DATA}")
    api.reject("transit/encrypt/old", "base64", plaintext="not base64")
    api.post("transit/keys/old/rotate")
    api.post("transit/keys/old/config", min_decryption_version=2)
    api.reject("transit/decrypt/old", "version is disallowed by policy (too old)", ciphertext=ciphertext)
    api.reject("transit/sign/old", "does not support signing", input=DATA)
    api.get("transit/export/encryption-key/old", error="not exportable")
    api.delete("transit/keys/old", error="deletion is not allowed for this key")
    api.post("transit/keys/derived", derived=True)
    api.reject("transit/encrypt/derived", "missing 'context' for key derivation", plaintext=DATA)


def fail_internally(api: Session) -> None:
    """Send the invalid requests for which Vault returns status 500."""
    api.reject("transit/keys/new", type="hmac")
    api.reject("transit/keys/new", type="ecdsa-p256", derived=True)
    for body in ({}, {"ciphertext": "!"}, {"ciphertext": DATA}, {"type": "rsa-2048", "public_key": "x"}):
        api.reject("transit/keys/new/import", **body)
    api.reject("transit/keys/new/import_version", ciphertext=DATA)
    api.reject("transit/decrypt/old", batch_input="x")
    api.reject("transit/datakey/wrapped/old", nonce=DATA)
    api.post("transit/keys/signer", type="ed25519", derived=True)
    api.reject("transit/sign/signer", "missing 'context'", input=DATA)
    api.reject("transit/verify/signer", "missing 'context'", input=DATA, signature="vault:v1:AAAA")
    api.reject("transit/sign/signer", input=DATA, context=DATA, key_version=9)
    api.reject("transit/restore/new", backup=DATA)
    api.reject("transit/restore/old", backup=api.get("transit/backup/ed25519-copy")["data.backup"])
    for path in ("backup/old", "export/public-key/old", "export/certificate-chain/signer", "byok-export/old/absent"):
        api.get(f"transit/{path}", error="")
    api.get("transit/byok-export/old/ed25519-copy", error="")


def use_asymmetric_keys(api: Session) -> None:
    api.post("transit/keys/rsa", type="rsa-2048")
    ciphertext = api.post("transit/encrypt/rsa", plaintext=DATA, context=DATA)["data.ciphertext"]
    api.post("transit/decrypt/rsa", ciphertext=ciphertext, context=DATA)
    api.reject("transit/encrypt/rsa", plaintext="A" * 800)
    api.reject("transit/decrypt/rsa", ciphertext=f"vault:v1:{DATA}")
    api.reject("transit/sign/rsa", input=DATA, prehashed=True)
    api.reject("transit/sign/rsa", input=DATA, salt_length=999)
    for size in (5, 20, 48, 64):
        digest = {"input": base64.b64encode(bytes(range(size))).decode(), "prehashed": True}
        signature = api.post("transit/sign/ecdsa-p256-copy", **digest)["data.signature"]
        assert all(api.post("transit/verify/ecdsa-p256-copy", **digest, signature=signature).values("data.valid"))
        ours = api.post("transit/sign/ecdsa-p256-copy", **digest).values("data.signature")[0]
        public = api.get("transit/export/public-key/ecdsa-p256-copy/latest").values("data.keys.2")[0]
        api.post(f"transit/keys/public-{size}/import", type="ecdsa-p256", public_key=public)
        signature = ours.replace(":v2:", ":v1:")
        assert all(api.post(f"transit/verify/public-{size}", **digest, signature=signature).values("data.valid"))


def test_totp(servers: Servers) -> None:
    generated = {"generate": True, "issuer": "Example", "account_name": "ada"}
    with servers.compare("totp") as api:
        api.post("sys/mounts/totp", type="totp")
        api.crud("totp/keys", {"key": "B" * 32}, {"key": "B" * 32, "digits": 8})
        for name, settings in (("default", {}), ("plain", {"digits": 8, "qr_size": 0})):
            api.configure(f"totp/keys/{name}", **generated, **settings)
        api.post("totp/keys/hidden", **generated, exported=False)
        api.configure("totp/keys/imported", url="otpauth://totp/Example:ada?secret=Y64VEVMBTSXCYIWRSHRNDZW62MPGVU2G")
        beside = {"issuer": "Beside", "digits": 8, "algorithm": "SHA512", "period": 45}
        for query in ("", "&issuer=Inside&digits=6&algorithm=SHA256&period=60"):
            api.configure("totp/keys/rewritten", url=f"otpauth://totp/ada?secret={'A' * 32}{query}", **beside)
        api.configure("totp/keys/colons", generate=True, exported=False, issuer="host:8200", account_name="team:ada")
        api.post("totp/keys/own", **generated)
        code = api.get("totp/code/own")["data.code"]
        api.post("totp/code/own", code=code)
        api.reject("totp/code/own", "code already used", code=code)
        api.get("totp/code/absent", error="unknown key")

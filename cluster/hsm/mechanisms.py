"""The PKCS#11 attributes and mechanisms that Holdfast's own keys and managed keys share."""

from typing import Any

from pkcs11 import MGF, Attribute, Mechanism

NON_EXTRACTABLE = {Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False}

CURVES = {"ecdsa-p256": "secp256r1", "ecdsa-p256k": "secp256k1", "ecdsa-p384": "secp384r1", "ecdsa-p521": "secp521r1"}

_DIGEST_INFO = {
    "RS1": bytes.fromhex("3021300906052b0e03021a05000414"),
    "RS256": bytes.fromhex("3031300d060960864801650304020105000420"),
    "RS384": bytes.fromhex("3041300d060960864801650304020205000430"),
    "RS512": bytes.fromhex("3051300d060960864801650304020305000440"),
}
"""The DigestInfo prefixes of PKCS #1 v1.5 (RFC 8017, 9.2)."""

_PSS = {
    "PS256": (Mechanism.SHA256, MGF.SHA256, 32),
    "PS384": (Mechanism.SHA384, MGF.SHA384, 48),
    "PS512": (Mechanism.SHA512, MGF.SHA512, 64),
}


def sign_digest(key: Any, algorithm: str, digest: bytes) -> bytes:
    """Sign a digest. An ECDSA signature is r and s concatenated, as in JSON Web Signature."""
    if algorithm in _DIGEST_INFO:
        return bytes(key.sign(_DIGEST_INFO[algorithm] + digest, mechanism=Mechanism.RSA_PKCS))
    if algorithm in _PSS:
        how = {"mechanism": Mechanism.RSA_PKCS_PSS, "mechanism_param": _PSS[algorithm]}
        return bytes(key.sign(digest, **how))
    return bytes(key.sign(digest, mechanism=Mechanism.ECDSA))

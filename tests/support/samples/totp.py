"""Conformance samples for the TOTP engine."""

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.hotp import HOTP

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.conformance.trial import START
from holdfast.engines.totp import TotpEngine
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

KEY = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"
"""The key of the test vectors of RFC 6238."""

URL = f"otpauth://totp/Example:alice@example.com?secret={KEY}&issuer=Example&digits=8"

_PERIOD = int(START.timestamp()) // 30
CODE = HOTP(b"12345678901234567890", 8, SHA1()).generate(_PERIOD).decode()
"""The code for the 30-second period in which the samples run."""

TOTP = Conformance(
    TotpEngine,
    [
        Sample("list", "keys", rejected=NotFound),
        Sample("read", "keys/alice", rejected=NotFound),
        Sample("read", "code/alice", rejected=InvalidArgument),
        Sample("update", "keys/alice", {"generate": True, "issuer": "Acme", "account_name": "alice"}),
        Sample("update", "keys/alice", {"generate": True}, rejected=InvalidArgument),
        Sample("update", "keys/alice", {"url": URL}, rejected=AlreadyExists),
        Sample("delete", "keys/alice"),
        Sample("update", "keys/alice", {"url": URL}),
        Sample("update", "keys/bob", {"key": KEY}),
        Sample("read", "keys/alice", answers={"issuer": "Example", "account_name": "alice@example.com", "digits": 8}),
        Sample("list", "keys", answers={"keys": ["alice", "bob"]}),
        Sample("read", "code/alice", answers={"code": CODE}),
        Sample("update", "code/alice", {"code": f"{CODE[:4]} {CODE[4:]}"}, answers={"valid": True}),
        Sample("update", "code/alice", {"code": CODE}, rejected=FailedPrecondition),
        Sample("update", "code/alice", {"code": "12345678"}, answers={"valid": False}),
        Sample("delete", "keys/alice"),
    ],
)

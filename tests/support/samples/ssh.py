"""Conformance samples for the SSH engine."""

from support.node.memoized_compute import asked_by_an_operator

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.engines.ssh import SshEngine
from holdfast.engines.ssh.keys import new_key, pem_of, public_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_PRIVATE = new_key("ed25519", 0)
PUBLIC = public_of(_PRIVATE)

SSH = Conformance(
    SshEngine,
    [
        Sample("read", "config/ca", rejected=InvalidArgument),
        Sample("read", "public_key", rejected=NotFound),
        Sample("list", "roles", rejected=NotFound),
        Sample("update", "roles/none", {"key_type": "ca"}, rejected=InvalidArgument),
        Sample(
            "update", "roles/users",
            {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ada,bob", "default_user": "ada"},
        ),
        Sample("update", "sign/users", {"public_key": PUBLIC}, rejected=InvalidArgument),
        Sample("update", "config/ca", {"private_key": pem_of(_PRIVATE)}),
        Sample("update", "config/ca", rejected=FailedPrecondition),
        Sample("read", "config/ca", answers={"public_key": PUBLIC}),
        Sample("read", "public_key"),
        Sample("read", "roles/users", answers={"allowed_users": "ada,bob"}),
        Sample("list", "roles", answers={"keys": ["users"]}),
        Sample("update", "sign/users", {"public_key": PUBLIC, "extensions": {}}),
        Sample("update", "sign/users", {"public_key": PUBLIC, "valid_principals": "root"}, rejected=InvalidArgument),
        Sample("update", "issue/users", {"key_type": "ec"}),
        Sample("update", "issuers/import", {"key_type": "ed25519", "issuer_name": "spare"}),
        Sample("update", "issuers/import/next", {"key_type": "ed25519"}),
        Sample("list", "issuers"),
        Sample("update", "issuer/default", {"issuer_name": "old"}),
        Sample("update", "config/issuers", {"default": "next"}),
        Sample("read", "config/issuers"),
        Sample("read", "issuer/old", answers={"public_key": PUBLIC}),
        Sample("read", "issuer/old/public_key"),
        Sample("delete", "issuer/old"),
        Sample("delete", "roles/users"),
        Sample("read", "roles/users", rejected=NotFound),
        Sample("delete", "config/ca", rejected=FailedPrecondition),
        Sample("delete", "issuer/spare"),
        Sample("delete", "config/ca"),
        Sample("update", "roles/once", {"key_type": "otp", "default_user": "ada", "cidr_list": "10.0.0.0/8"}),
        Sample("update", "creds/once", {"ip": "10.1.2.3"}),
        Sample("update", "creds/once", {"ip": "192.0.2.1"}, rejected=InvalidArgument),
        Sample("update", "config/zeroaddress", {"roles": "once"}),
        Sample("read", "config/zeroaddress", answers={"roles": ["once"]}),
        Sample("delete", "config/zeroaddress"),
        Sample("delete", "tidy/dynamic-keys"),
        Sample("update", "lookup", {"ip": "10.1.2.3"}, answers={"roles": ["once"]}),
        Sample("update", "verify", {"otp": "verify-echo-request"}, answers={"message": "verify-echo-response"}),
        Sample("update", "verify", {"otp": "unknown-otp-4711"}, rejected=InvalidArgument),
    ],
    context=asked_by_an_operator,
)  # fmt: skip

"""Conformance samples for the transform engine."""

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.engines.transform import TransformEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_CARD = "1111-2222-3333-4444"
_TWEAK = "AAECAwQFBg=="

TRANSFORM = Conformance(
    TransformEngine,
    [
        Sample("list", "role", rejected=NotFound),
        Sample("read", "role/payments", rejected=NotFound),
        Sample("update", "role/payments", {"transformations": "ccn,masked,token,known"}),
        Sample("read", "role/payments", answers={"transformations": ["ccn", "masked", "token", "known"]}),
        Sample("list", "role", answers={"keys": ["payments"]}),
        Sample("update", "alphabet/abc", {"alphabet": "abcabc"}, rejected=InvalidArgument),
        Sample("update", "alphabet/abc", {"alphabet": "abc"}),
        Sample("update", "alphabet/abc", {"alphabet": "abcd"}, rejected=FailedPrecondition),
        Sample("read", "alphabet/builtin/numeric", answers={"alphabet": "0123456789"}),
        Sample("list", "alphabet"),
        Sample("update", "template/ssn", {"pattern": "([0-9]+"}, rejected=InvalidArgument),
        Sample(
            "update", "template/ssn",
            {"pattern": r"(\d{3})-(\d{2})-(\d{4})", "decode_formats": {"last": "$3"}, "encode_format": "$1-$2-$3"},
        ),
        Sample("read", "template/ssn", answers={"alphabet": "builtin/numeric", "decode_formats": {"last": "$3"}}),
        Sample("list", "template"),
        Sample("update", "transformations/fpe/ccn", {"template": "none"}, rejected=InvalidArgument),
        Sample("update", "transformations/fpe/ccn", {"template": "builtin/creditcardnumber", "allowed_roles": "pay*"}),
        Sample(
            "update", "transformations/masking/masked",
            {"template": "builtin/creditcardnumber", "masking_character": "X", "allowed_roles": "payments"},
        ),
        Sample("update", "transformation/masked", {"templates": ["builtin/creditcardnumber"]}),
        Sample("update", "transformation/masked", {"templates": ["a", "b"]}, rejected=InvalidArgument),
        Sample("update", "transformations/tokenization/token", {"max_ttl": "24h", "allowed_roles": "*"}),
        Sample("update", "transformation/known", {"type": "tokenization", "convergent": True, "allowed_roles": "*"}),
        Sample("read", "transformation/ccn", answers={"type": "fpe", "tweak_source": "supplied"}),
        Sample("list", "transformation"),
        Sample("list", "transformations"),
        Sample("update", "encode/payments", {"value": _CARD, "transformation": "ccn", "tweak": _TWEAK}),
        Sample("update", "encode/payments", {"value": _CARD, "transformation": "ccn"}, rejected=InvalidArgument),
        Sample("update", "encode/payments", {"value": _CARD, "transformation": "masked"},
               answers={"encoded_value": "XXXX-XXXX-XXXX-XXXX"}),
        Sample("update", "encode/payments", {"batch_input": [{"value": _CARD, "transformation": "token"}]}),
        Sample("update", "encode/payments", {"value": _CARD, "transformation": "known"}),
        Sample("update", "decode/payments", {"value": _CARD, "transformation": "ccn", "tweak": _TWEAK}),
        Sample("update", "decode/payments/last", {"value": _CARD, "transformation": "ccn", "tweak": _TWEAK},
               rejected=InvalidArgument),
        Sample("update", "validate/payments", {"value": "x", "transformation": "token"}, answers={"valid": False}),
        Sample("update", "metadata/payments", {"value": "x", "transformation": "token"}, rejected=InvalidArgument),
        Sample("update", "tokenized/payments", {"value": _CARD, "transformation": "known"}),
        Sample("update", "tokens/payments", {"value": _CARD, "transformation": "known"}),
        Sample("delete", "tokens/payments", {"token": "x", "transformation": "token"}),
        Sample("delete", "tokenized/payments", {"value": _CARD, "transformation": "known"}),
        Sample("delete", "transformation/ccn", rejected=InvalidArgument),
        Sample("delete", "transformation/masked"),
        Sample("delete", "template/ssn"),
        Sample("delete", "alphabet/abc"),
        Sample("delete", "role/none"),
    ],
)  # fmt: skip

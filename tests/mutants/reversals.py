"""Faults that make an output irreversible. Generated tests must find them."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_TRANSFORM = (
    "tests/property/engines/test_engines_transform_reversal.py::test_value_decodes_to_its_original_or_an_error",
)
_TRANSIT = ("tests/property/engines/test_engines_transit_reversal.py::test_output_reverses_to_its_input_or_an_error",)
_TOKENS = (
    "tests/property/core/test_core_identity_token_reversal.py::test_token_verifies_until_it_expires_or_is_withdrawn",
)

MUTANTS = (
    Mutant(
        "reversals_tweak_is_optional",
        "a value decodes to another without its tweak",
        Edit("engines/transform/encode_decode.py", "_decode", "not tweak", "False"),
        _TRANSFORM,
    ),
    Mutant(
        "reversals_alphabet_is_replaced",
        "values decode with another alphabet",
        Edit(
            "engines/transform/engine.py",
            "_delete",
            "await safeguards.find_users(view, ctx.path) if folder in ('template', 'alphabet') else []",
            "[]",
        ),
        _TRANSFORM,
    ),
    Mutant(
        "reversals_pattern_changes_freely",
        "values decode with other groups",
        Edit(
            "engines/transform/reversibility.py",
            "EncodingComparison.is_ambiguous",
            "result is not None",
            "False",
        ),
        _TRANSFORM,
    ),
    Mutant(
        "reversals_oaep_is_read_as_pkcs1",
        "a rewrap replaces data with random bytes",
        Edit("engines/transit/ciphers.py", "_decrypt_asymmetric", "is_oaep(key, ciphertext)", "False"),
        _TRANSIT,
    ),
    Mutant(
        "reversals_key_ends_before_its_tokens",
        "a rotation ends valid tokens",
        Edit(
            "core/identity/oidc/retention.py",
            "published_until",
            "max(key.verification_s, longest_ttl_s)",
            "key.verification_s",
        ),
        _TOKENS,
    ),
    Mutant(
        "reversals_earlier_ttl_is_forgotten",
        "a rotation ends the tokens of a changed role",
        Edit("core/identity/oidc/retention.py", "published_until", "key.present.until or now", "now"),
        _TOKENS,
    ),
)

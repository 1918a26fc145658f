"""Bugs of a CA's second year, which `make mutants-ca-histories` must also find from random seeds."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_PKI = "tests/unit/engines/pki/test_engines_pki_"

MUTANTS = (
    Mutant(
        "authorities_crl_is_matched_by_key_id",
        "a revoked certificate logs in after its CA was reissued",
        Edit(
            "auth/cert/revocation.py",
            "covers",
            "if not cas or is_signed_by(crl, cas[0]): return True",
            "if not cas or is_signed_by(crl, cas[0]):\n"
            "    return listed.names_exactly(certificate.issuer.public_bytes(), key_id_of(certificate))",
        ),
        ("tests/unit/auth/cert/test_reissued_ca.py::test_revocation_applies_at_each_place_in_the_chain",),
    ),
    Mutant(
        "authorities_namesake_is_taken_for_a_root",
        "a revoked CA with its parent's name is on no CRL",
        Edit(
            "engines/pki/issuers/reconciliation.py",
            "publish_issuer",
            "if facts.is_root: ...",
            "if facts.names.issuer == facts.names.subject: ...",
        ),
        (f"{_PKI}revocations.py::test_revoked_issuer_with_its_parents_name_is_published",),
    ),
    Mutant(
        "authorities_chain_has_one_parent",
        "a chain keeps only the expired certificate of a renewed parent",
        Edit(
            "engines/pki/issuers/hierarchy.py",
            "_Graph.find_parents",
            "[parent for parent in parents if parent in latest]",
            "latest[-1:]",
        ),
        (f"{_PKI}hierarchy.py::test_renewed_parent_gives_the_same_valid_chain_in_any_order",),
    ),
)

"""Bugs in the restrictions of secrets engines."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _test(file: str, name: str) -> tuple[str, ...]:
    return (f"tests/unit/engines/{file}.py::test_{name}",)


MUTANTS = (
    Mutant(
        "engines_aws_assumes_any_role",
        "a caller gets the credentials of any IAM role",
        Edit("engines/aws/engine.py", "AwsEngine._token", "arn not in role.role_arns", "False"),
        _test("test_engines_restrictions", "aws_request_outside_role_is_rejected"),
    ),
    Mutant(
        "engines_database_ignores_allowed_roles",
        "a role uses a connection that does not allow it",
        Edit("engines/database/drivers.py", "check_allowed", "not is_allowed(config, role)", "False"),
        _test(
            "database/test_engines_database_restrictions",
            "a_static_role_that_is_no_longer_allowed_is_not_served_or_rotated_and_is_reported",
        ),
    ),
    Mutant(
        "engines_kv_ignores_cas",
        "a stale writer overwrites a newer version",
        Edit(
            "engines/kv/check_and_set.py", "check_options", "cas != (0 if secret is None else secret.current)", "False"
        ),
        _test("kv/test_engines_kv", "check_and_set"),
    ),
    Mutant(
        "engines_kv_ignores_purge_protection",
        "a protected secret is destroyed within its recovery window",
        Edit("engines/kv/recovery.py", "check_unprotected", "(await read_settings(view)).purge_protection", "False"),
        _test("kv/test_engines_kv_views", "purge_protection_blocks_early_purge_and_is_permanent"),
    ),
    Mutant(
        "engines_pki_allows_any_alt_name",
        "a certificate names a host outside the role's domains",
        Edit(
            "engines/pki/issuance/name_validation.py",
            "names",
            "all(_allowed(role, name, caller) for name in (*dns, *emails))",
            "True",
        ),
        _test("pki/test_engines_pki", "role_restricts_allowed_names"),
    ),
    Mutant(
        "engines_pki_allows_ip_sans",
        "a certificate names an IP address although its role forbids that",
        Edit("engines/pki/issuance/name_validation.py", "names", "not role.allow_ip_sans", "False"),
        _test("test_engines_restrictions", "pki_request_outside_role_is_rejected"),
    ),
    Mutant(
        "engines_ssh_allows_any_extension",
        "a certificate permits forwarding that its role forbids",
        Edit("engines/ssh/role.py", "extensions", "requested.keys() <= set(role.allowed_extensions)", "True"),
        _test("ssh/test_engines_ssh", "request_outside_role_is_rejected"),
    ),
    Mutant(
        "engines_ssh_ignores_max_ttl",
        "a certificate outlives its role's maximum",
        Edit("engines/ssh/role.py", "resolve_ttl", "requested and requested > max_ttl", "False"),
        _test("ssh/test_engines_ssh", "request_outside_role_is_rejected"),
    ),
    Mutant(
        "engines_totp_accepts_used_code",
        "an observed code can be replayed",
        Edit(
            "engines/totp/engine.py",
            "TotpEngine.check",
            'period in used or (ctx.fields["name"], code) in retired',
            "False",
        ),
        _test("totp/test_engines_totp", "code_is_single_use_while_valid"),
    ),
    Mutant(
        "engines_transform_ignores_deletion_allowed",
        "encoded values are lost with their key",
        Edit("engines/transform/engine.py", "_delete", "not transformation.deletion_allowed", "False"),
        _test("test_engines_restrictions", "transform_change_that_loses_data_is_rejected"),
    ),
    Mutant(
        "engines_transit_exports_any_key",
        "a key that is not exportable leaves the cluster",
        Edit("engines/transit/key_export.py", "_check_exportable", "not key.exportable", "False"),
        _test("test_engines_restrictions", "transit_operation_needs_its_setting"),
    ),
    Mutant(
        "engines_transit_ignores_min_decryption_version",
        "a retired version still decrypts",
        Edit("engines/transit/keyring.py", "Key.check_readable", "version < self.min_decryption", "False"),
        _test("test_engines_restrictions", "transit_version_below_the_minimum_does_not_decrypt"),
    ),
)

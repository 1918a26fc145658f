"""Bugs in additional access checks: MFA codes, conditions and approvals."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _factor(name: str) -> tuple[str, ...]:
    return (f"tests/unit/core/identity/test_core_mfa.py::test_{name}",)


def _condition(name: str) -> tuple[str, ...]:
    return (f"tests/unit/core/policy/test_core_conditions.py::test_{name}",)


def _provider(name: str) -> tuple[str, ...]:
    return (f"tests/unit/core/identity/test_core_oidc.py::test_{name}",)


MUTANTS = (
    Mutant(
        "factors_code_counts_twice",
        "whoever sees a code can use it as well",
        Edit("core/identity/mfa/factors.py", "verify_code", "period in factor.used", "False"),
        _factor("single_phase_login_accepts_code_with_password"),
    ),
    Mutant(
        "factors_wrong_code_is_not_counted",
        "codes can be guessed without end",
        Edit("core/identity/mfa/factors.py", "verify_code", "factor.wrong + 1", "factor.wrong"),
        _factor("mfa_attempts_are_bounded_across_login_flows_and_leaders"),
    ),
    Mutant(
        "factors_enforcement_ends_at_its_namespace",
        "logins of a namespace below take no second factor",
        Edit(
            "core/identity/mfa/settings.py",
            "EffectiveMfaSettings.of",
            "(await stored_namespaces(txn)).from_root(scope)",
            "[scope]",
        ),
        _factor("enforcement_targets_auth_type_entity_group_or_descendants"),
    ),
    Mutant(
        "factors_one_enforcement_is_enough",
        "a weaker method satisfies a stricter enforcement",
        Edit(
            "core/identity/mfa/logins.py",
            "enforce_login_mfa",
            "checked = set[str]()\nfor name, methods in methods_by_enforcement.items(): ...",
            "checked = set[str]()\nfor name, methods in list(methods_by_enforcement.items())[:1]: ...",
        ),
        _factor("all_enforcements_apply_and_share_code_per_method"),
    ),
    Mutant(
        "factors_own_request_is_approved",
        "nobody else has to approve",
        Edit("core/policy/approval_routes.py", "_authorize", "await _check_approver(txn, waiting, subject)", ""),
        _condition("control_group_holds_response_until_enough_approvals"),
    ),
    Mutant(
        "factors_one_person_approves_twice",
        "two approvals are one person's",
        Edit(
            "core/policy/approval_routes.py",
            "_authorize",
            "(one for one in waiting.approvals if one.entity_id != subject.id)",
            "(one for one in waiting.approvals)",
        ),
        _condition("control_group_holds_response_until_enough_approvals"),
    ),
    Mutant(
        "factors_approved_before_the_policy_changed",
        "an approval outlives a stricter policy",
        Edit(
            "core/pipeline/admission.py",
            "Admission.route",
            "check_authorization(call.approval, decisions, operation.value)",
            "pass",
        ),
        _condition("approved_write_is_evaluated_against_current_state"),
    ),
    Mutant(
        "factors_looser_rule_wins",
        "one policy without conditions takes away those of the others",
        Edit(
            "core/policy/acl.py",
            "_evaluate",
            "(lacks := next((wanted for wanted in UnmetCondition if wanted in missing), None))",
            "(lacks := next((wanted for wanted in UnmetCondition if wanted in missing), None)) and None not in missing",
        ),
        _condition("all_rule_conditions_on_path_must_hold"),
    ),
    Mutant(
        "factors_access_token_is_the_persons",
        "an application may do what its users may",
        Edit(
            "core/identity/oidc/provider.py",
            "ProviderPaths._exchange_code",
            "TokenEntry(accessor='', type='batch', policies=(), created=ctx.now, ttl_s=client.access_token_s, "
            "creation_ttl_s=client.access_token_s, path=f'identity/oidc/provider/{code.provider}/token', "
            "metadata={'client_id': client.id, 'entity_id': code.entity_id, 'scopes': ' '.join(code.scopes)})",
            "TokenEntry(accessor='', type='batch', policies=(), entity_id=code.entity_id, created=ctx.now, "
            "ttl_s=client.access_token_s, creation_ttl_s=client.access_token_s, "
            "path=f'identity/oidc/provider/{code.provider}/token', metadata={'client_id': client.id, "
            "'entity_id': code.entity_id, 'scopes': ' '.join(code.scopes)})",
        ),
        _provider("access_token_is_valid_only_for_userinfo_and_required_by_it"),
    ),
    Mutant(
        "factors_authorization_code_works_twice",
        "whoever sees the address bar can log in as well",
        Edit("core/identity/oidc/provider.py", "_consume_code", "view.delete(_name_of(text))", ""),
        _provider("authorization_code_is_single_use"),
    ),
)

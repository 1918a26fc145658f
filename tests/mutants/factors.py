"""Mistakes in what is asked for beside a password or a token: codes, conditions, approval."""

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
        "core/identity/mfa/factors.py",
        "    if period in factor.used:\n",
        "    if False:\n",
        _factor("single_phase_login_accepts_code_with_password"),
    ),
    Mutant(
        "factors_wrong_code_is_not_counted",
        "codes can be guessed without end",
        "core/identity/mfa/factors.py",
        "wrong=factor.wrong + 1",
        "wrong=factor.wrong",
        _factor("mfa_attempts_are_bounded_across_login_flows_and_leaders"),
    ),
    Mutant(
        "factors_enforcement_ends_at_its_namespace",
        "logins of a namespace below take no second factor",
        "core/identity/mfa/settings.py",
        "(await stored_namespaces(txn)).from_root(scope)",
        "[scope]",
        _factor("enforcement_targets_auth_type_entity_group_or_descendants"),
    ),
    Mutant(
        "factors_one_enforcement_is_enough",
        "a weaker method satisfies a stricter enforcement",
        "core/identity/mfa/logins.py",
        "    for name, methods in methods_by_enforcement.items():\n        if any(",
        "    for name, methods in list(methods_by_enforcement.items())[:1]:\n        if any(",
        _factor("all_enforcements_apply_and_share_code_per_method"),
    ),
    Mutant(
        "factors_own_request_is_approved",
        "nobody else has to approve",
        "core/policy/approvals.py",
        "    await _check_approver(txn, waiting, subject)\n",
        "",
        _condition("control_group_holds_response_until_enough_approvals"),
    ),
    Mutant(
        "factors_one_person_approves_twice",
        "two approvals are one person's",
        "core/policy/approvals.py",
        "for one in waiting.approvals if one.entity_id != subject.id)",
        "for one in waiting.approvals)",
        _condition("control_group_holds_response_until_enough_approvals"),
    ),
    Mutant(
        "factors_approved_before_the_policy_changed",
        "an approval outlives a stricter policy",
        "core/pipeline/admission.py",
        "            check_authorization(call.approval, decisions, operation.value)\n",
        "            pass\n",
        _condition("approved_write_is_evaluated_against_current_state"),
    ),
    Mutant(
        "factors_looser_rule_wins",
        "one policy without conditions takes away those of the others",
        "core/policy/acl.py",
        "    if lacks := next((wanted for wanted in UnmetCondition if wanted in missing), None):\n",
        "    if (lacks := next((wanted for wanted in UnmetCondition if wanted in missing), None))"
        " and None not in missing:\n",
        _condition("conditions_of_all_rules_on_a_path_hold_together"),
    ),
    Mutant(
        "factors_access_token_is_the_persons",
        "an application may do what its users may",
        "core/identity/oidc/provider.py",
        "            policies=(),\n",
        "            policies=(),\n            entity_id=code.entity_id,\n",
        _provider("an_access_token_opens_nothing_else_and_no_other_token_opens_userinfo"),
    ),
    Mutant(
        "factors_authorization_code_works_twice",
        "whoever sees the address bar can log in as well",
        "core/identity/oidc/provider.py",
        "    view.delete(_name_of(text))\n",
        "",
        _provider("authorization_code_is_single_use"),
    ),
)

"""Finds the roles and keys in the snapshot, uses each one, and records the outcomes."""

from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from cryptography.exceptions import UnsupportedAlgorithm

from holdfast.client.migration.accepted import make_id
from holdfast.client.migration.rehearsal.coverage import Coverage, Outcome, Status
from holdfast.client.migration.rehearsal.execution import keys, pki, ssh, tokens
from holdfast.client.migration.rehearsal.execution.api import Api, Rejected
from holdfast.client.migration.rehearsal.execution.repetition import Sample, repeat
from holdfast.client.migration.rehearsal.execution.trial import Mismatch, Skipped, SystemSettings, Trial
from holdfast.client.migration.rehearsal.uses import Use
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import Namespace
from holdfast.common.migration.findings import Finding, Severity

EXECUTION = "execution"

_FIX = "Set the value explicitly in Vault, or correct the role or key in Holdfast before the activation."
_USE_FIX = "Change the application's request, or the role or key: see 'Vault versions'."


class _Kind(NamedTuple):
    stored_at: str
    served_at: str
    use: Callable[[Trial], Iterator[Mismatch]]
    sample: Sample | None = None


_KINDS: Mapping[tuple[str, str], Sequence[_Kind]] = {
    ("auth", "approle"): [_Kind("role/", "role/", tokens.use_approle)],
    ("auth", "token"): [_Kind("roles/", "roles/", tokens.use_token_role)],
    ("auth", "userpass"): [_Kind("user/", "users/", tokens.use_user)],
    ("mounts", "identity"): [_Kind("oidc_tokens/roles/", "oidc/role/", tokens.use_identity_role)],
    ("mounts", "pki"): [
        _Kind("role/", "roles/", pki.use_role, pki.sample),
        _Kind("config/issuer/", "issuer/", pki.use_issuer),
    ],
    ("mounts", "ssh"): [_Kind("roles/", "roles/", ssh.use_role, ssh.sample)],
    ("mounts", "totp"): [_Kind("key/", "keys/", keys.use_totp_key)],
    ("mounts", "transit"): [_Kind("policy/", "keys/", keys.use_transit_key, keys.sample_transit)],
}
"""By mount table and type. An inactive node does run logins, so no method that asks another server may be listed."""


def execute(
    api: Api, system: SystemSettings, namespaces: Sequence[Namespace], coverage: Coverage
) -> Generator[Finding, None, str]:
    """Yield the roles and keys that behave otherwise than in Vault, and return a summary. This changes the node."""
    _remove_quotas(api)
    counts: Counter[Status] = Counter()
    for kind, trial in _find_trials(api, system, namespaces):
        path = trial.prefix + kind.served_at + trial.name
        try:
            mismatches = _use(kind, trial)
        except Skipped as skipped:
            outcome = Outcome(Status.NOT_COVERED, str(skipped))
        else:
            outcome = Outcome(Status.DIFFERENT, mismatches[0].problem) if mismatches else Outcome(Status.EXECUTED)
            for aspect, problem in mismatches:
                yield Finding(Severity.DIFFERENT, EXECUTION, path, problem, make_id(EXECUTION, path, aspect), _FIX)
            if kind.sample:
                yield from _repeat_uses(trial, path, coverage.uses[path], kind.sample)
        coverage.roles[path] = outcome
        counts[outcome.status] += 1
        if outcome.status is Status.NOT_COVERED and kind.use is not pki.use_issuer:  # a chain has CAs without keys
            problem = f"not used, because {outcome.reason}"
            fix = "Test the applications that use them."
            subject = trial.prefix + kind.served_at
            yield Finding(
                Severity.UNVERIFIED, EXECUTION, subject, problem, make_id(EXECUTION, subject, problem), fix, 1, (path,)
            )
    for path in coverage.secrets:
        coverage.secrets[path] = _read_secret(api, path)
    unused = counts[Status.NOT_COVERED]
    return f"roles and keys used: {counts.total() - unused:,}, skipped: {unused:,}, secrets: {len(coverage.secrets):,}"


def _find_trials(api: Api, system: SystemSettings, namespaces: Sequence[Namespace]) -> Iterator[tuple[_Kind, Trial]]:
    for namespace in namespaces:
        for mount in namespace.mounts:
            for kind in _KINDS.get((mount.table, mount.type), ()):
                for name in mount.records.names(kind.stored_at):
                    if (mount.type, name) == ("transit", "import/wrapping-key"):
                        continue
                    with suppress(*DECODING_ERRORS):  # the import reports it
                        stored = mount.records.json(kind.stored_at + name)
                        yield kind, Trial(api, system, namespace, mount, name, stored)


def _use(kind: _Kind, trial: Trial) -> list[Mismatch]:
    try:
        trial.read(kind.served_at + trial.name)
    except Rejected:
        raise Skipped("it was not imported") from None
    try:
        return list(kind.use(trial))
    except Rejected as error:
        return [Mismatch("rejected", f"Holdfast rejects a request that its settings allow in Vault: {error}")]
    except (*DECODING_ERRORS, UnsupportedAlgorithm):
        raise Skipped("its record or its result has a form that the rehearsal cannot interpret") from None


def _repeat_uses(trial: Trial, path: str, uses: dict[Use, Outcome], sample: Sample) -> Iterator[Finding]:
    for use in uses:
        with suppress(Skipped, *DECODING_ERRORS):  # it remains only authorized
            uses[use] = repeat(trial, use, sample)
        if uses[use].status is Status.DIFFERENT:
            case = make_id(EXECUTION, path, str(use))
            yield Finding(Severity.DIFFERENT, EXECUTION, path, uses[use].reason, case, _USE_FIX)


def _read_secret(api: Api, path: str) -> Outcome:
    try:
        api.send("GET", path)
    except Rejected as error:  # the verification reports a secret that the snapshot has and the node lacks
        return Outcome(Status.AUTHORIZED, f"a read has the status {error.status} now, as after a deletion")
    return Outcome(Status.EXECUTED)


def _remove_quotas(api: Api) -> None:
    """Remove the limits that are meant for applications, which the trials would exceed."""
    for path in ("sys/quotas/rate-limit", "sys/quotas/lease-count"):
        with suppress(Rejected):
            for name in api.send("LIST", path)["data"]["keys"]:
                api.send("DELETE", f"{path}/{name}")

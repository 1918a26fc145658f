"""Bugs that skip a check although its server is reachable."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _outages(name: str) -> tuple[str, ...]:
    return (f"tests/integration/core/outbound/test_dependency_faults.py::test_{name}",)


MUTANTS = (
    Mutant(
        "fallbacks_follow_a_rejection",
        "tokens renew unchecked once the mount's credentials are invalid",
        Edit("core/outbound/fallbacks.py", "_Check.__exit__", "self.fallback.report_end()", "return True"),
        _outages("only_an_outage_starts_a_fallback"),
    ),
    Mutant(
        "fallbacks_follow_the_breaker_of_a_sibling",
        "revoked certificates log in while another CA's responder on the same host hangs",
        Edit(
            "core/outbound/attempts.py",
            "Attempt.__enter__",
            "destinations.begin(caller.lane_key, caller.mount_path, self._address)",
            "destinations.begin(caller.lane_key._replace(name=''), caller.mount_path, self._address)",
        ),
        _outages("hanging_sibling_on_the_same_host_starts_no_fallback"),
    ),
    Mutant(
        "fallbacks_follow_an_abandoned_fetch",
        "a withdrawn key logs in while its holder keeps a fetch in progress",
        Edit("auth/common/jwt_keys.py", "keys_for", "age_s < FRESH_S + REFRESH_S", "True"),
        _outages("impatient_client_starts_no_fallback"),
    ),
)

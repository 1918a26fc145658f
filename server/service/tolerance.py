"""How the members' links and certificates limit the failure tolerance."""

from collections.abc import Collection, Mapping, Set
from itertools import combinations

from holdfast.server.service.checks import Check, FailedCheck


def limit_tolerance(
    tolerance: int, *, quorum: int, running: Set[str], ready: Set[str], failures: Mapping[str, Collection[FailedCheck]]
) -> int:
    """Return how many voters, whichever they are, can fail while one that clients can use has links to a majority.

    tolerance: the result if no check fails. running: the voters that replicate. ready: those that also serve.
    failures: by the member that reports them. A link needs both directions, so one end's report breaks it.
    """

    def fails(member: str, check: Check, other: str = "") -> bool:
        return any((failure.check, failure.member) == (check, other) for failure in failures.get(member, ()))

    def reaches(member: str, other: str) -> bool:
        if fails(member, Check.PEER_CERTIFICATE):
            return False
        return not (fails(member, Check.LINK, other) or fails(member, Check.CALLS, other))

    electorates = {
        candidate: {voter for voter in running if reaches(candidate, voter) and reaches(voter, candidate)}
        for candidate in ready
        if not fails(candidate, Check.API_CERTIFICATE)
    }
    if all(electorates.get(candidate) == running for candidate in ready):
        return tolerance

    def survives(lost: Collection[str]) -> bool:
        return any(
            candidate not in lost and len(voters.difference(lost)) >= quorum
            for candidate, voters in electorates.items()
        )

    while tolerance and not all(map(survives, combinations(running, tolerance))):
        tolerance -= 1
    return tolerance

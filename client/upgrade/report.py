"""Runs the checks that apply to a cluster's release."""

import re
from dataclasses import dataclass, field

from holdfast.client.upgrade.changes import CHANGES, PRECONDITIONS, SUPPORTED_LEVELS, Change
from holdfast.client.upgrade.checks import Outage, configuration, extras
from holdfast.client.upgrade.survey import Survey
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unimplemented


@dataclass
class Result:
    """The result of one check."""

    area: str
    advice: str
    is_required: bool
    outages: list[str] = field(default_factory=list)
    affected: list[str] = field(default_factory=list)
    not_checked: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Report:
    """The results of all checks. releases: the sections of the upgrade notes that apply."""

    releases: list[str]
    results: list[Result]

    @property
    def verdict(self) -> str:
        """`fail` if a node would stop serving, `incomplete` if that cannot be ruled out, and otherwise `pass`."""
        if any(result.outages for result in self.results):
            return "fail"
        return "incomplete" if any(result.is_required and result.not_checked for result in self.results) else "pass"


def check_upgrade(survey: Survey) -> Report:
    """Check a cluster. Raises HoldfastError if its release cannot be read."""
    level = _lowest_supported_level(survey)
    version = _lowest_version(survey)
    releases = [release for release in CHANGES if level <= SUPPORTED_LEVELS[release] and version <= _minor(release)]
    changes = [*PRECONDITIONS, *(change for release in releases for change in CHANGES[release])]
    return Report(releases, [_run(change, survey) for change in dict.fromkeys(changes)])


def _lowest_supported_level(survey: Survey) -> int:
    """Return the level of the oldest member. One that is unreachable supports at least the cluster's level."""
    try:
        status = survey.client.logical.read("sys/feature-level").data or {}
    except NotFound, Unimplemented:
        return 1
    except PermissionDenied as error:
        raise PermissionDenied(
            "nothing was checked: use a token of the root namespace with read and sudo on sys/feature-level, sys/audit"
            f" and sys/storage/raft/configuration ({error.message})"
        ) from None
    return int(min(member["supported_level"] or status["level"] for member in status["members"]))


def _lowest_version(survey: Survey) -> tuple[int, ...]:
    """Return the oldest member's version, which tells releases of one level apart. An unknown one sorts first."""
    members = survey.read("sys/ha-status").get("nodes", ())
    return min((_minor(member.get("version", "")) for member in members), default=())


def _minor(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:2]))


def _run(change: Change, survey: Survey) -> Result:
    is_requested = change.check in (configuration, extras) and survey.config is not None
    result = Result(change.area, change.advice, change.is_required or is_requested)
    if isinstance(change.check, str):
        result.not_checked.append(change.check)
        return result
    survey.begin_check()
    try:
        for finding in change.check(survey):
            if isinstance(finding, Outage):
                result.outages.append(finding.text)
            else:
                result.affected.append(finding)
    except HoldfastError as error:
        survey.gaps.append(error.message)
    result.not_checked += dict.fromkeys(survey.gaps)
    return result

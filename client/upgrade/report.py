"""Runs the checks, and collects their results."""

from dataclasses import dataclass, field

from holdfast.client.feature_levels import NEWEST_LEVEL
from holdfast.client.upgrade.changes import CHANGES
from holdfast.client.upgrade.check import Check, Outage, Required
from holdfast.client.upgrade.preconditions import PRECONDITIONS
from holdfast.client.upgrade.survey import Survey
from holdfast.proto.errors import HoldfastError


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
    """The results of all checks."""

    results: list[Result]

    @property
    def verdict(self) -> str:
        """`fail` if a node would stop serving, `incomplete` if that cannot be ruled out, and otherwise `pass`."""
        if any(result.outages for result in self.results):
            return "fail"
        return "incomplete" if any(result.is_required and result.not_checked for result in self.results) else "pass"


def check_upgrade(survey: Survey) -> Report:
    """Check a cluster. Raises HoldfastError if its feature level cannot be read."""
    checks = PRECONDITIONS if _is_upgraded(survey) else (*PRECONDITIONS, *CHANGES)
    return Report([_run(check, survey) for check in checks])


def _is_upgraded(survey: Survey) -> bool:
    """Return whether every member runs this release. One that is unreachable supports at least the cluster's level."""
    status = survey.feature_level
    levels = (member["supported_level"] or status["level"] for member in status["members"])
    return bool(min(levels, default=status["level"]) >= NEWEST_LEVEL)


def _run(check: Check, survey: Survey) -> Result:
    is_requested = check.required is Required.WITH_CONFIG and survey.config is not None
    result = Result(check.area, check.advice, check.required is Required.ALWAYS or is_requested)
    survey.begin_check()
    try:
        for finding in check.find(survey):
            if isinstance(finding, Outage):
                result.outages.append(finding.text)
            else:
                result.affected.append(finding)
    except HoldfastError as error:
        survey.gaps.append(error.message)
    result.not_checked += dict.fromkeys(survey.gaps)
    return result

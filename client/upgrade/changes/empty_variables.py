"""The requests that an empty variable may have widened. The previous release serves and counts them."""

import re

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey
from holdfast.proto.errors import HoldfastError

_SETTING = "sys/config/strict-requests"
_COUNT = re.compile(r'^holdfast_doubtful_requests_total\{spelling="(\w+)"\} (\S+)$', re.MULTILINE)
_STILL_SERVED = "prefix_slash"


def _count_doubtful_requests(survey: Survey) -> Findings:
    try:
        metrics = survey.client.logical.read("sys/metrics", {"format": "prometheus"}).data or {}
    except HoldfastError as error:
        survey.gaps.append(f"sys/metrics: {error.message}")
        return
    for spelling, count in _COUNT.findall(metrics.get("body", "")):
        if float(count) and spelling != _STILL_SERVED:
            yield f"{spelling}: {float(count):.0f} since this node started"


def _name_setting(survey: Survey) -> Findings:
    if survey.read(_SETTING).get("enabled") is False:
        yield f"{_SETTING}: off"


CHECKS = (
    Check(
        "doubtful requests",
        _count_doubtful_requests,
        "Such requests fail after the upgrade. Correct the clients in this node's log lines doubtful_request.",
    ),
    Check(
        "strict requests",
        _name_setting,
        'Commands that warn of an empty value or a stray slash ("as if a variable were empty") fail after the upgrade.'
        " Correct those scripts.",
    ),
)

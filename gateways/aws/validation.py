"""Reports a request that violates AWS's service description, with AWS's error code and wording. Pure."""

import re

import msgspec

from holdfast.gateways.aws.errors import INVALID_PARAMETER, VALIDATION, aws_error
from holdfast.gateways.common.validation import describe_validation_error
from holdfast.proto.errors import HoldfastError

_CONSTRAINTS = (
    (re.compile(r"Expected .* of length <= (\d+)"), "have length less than or equal to {}"),
    (re.compile(r"Expected .* of length >= (\d+)"), "have length greater than or equal to {}"),
    (re.compile(r"Expected `int` <= (\d+)"), "have value less than or equal to {}"),
    (re.compile(r"Expected `int` >= (\d+)"), "have value greater than or equal to {}"),
    (re.compile(r"Expected `str` matching regex '(.*)'"), "satisfy regular expression pattern: {}"),
    (re.compile(r"Expected one of the documented values"), "satisfy enum value set"),
)
"""msgspec's description of each violated constraint, and AWS's."""

_MISSING = re.compile(r"Object missing required field `(\w+)`")
_STEP = re.compile(r"\.(\w+)|\[(\d+)\]")

_CHECKED_BY_OPERATION = re.compile(
    r"clientRequestToken|tags|rotationRules\.automaticallyAfterDays|filters\.\d+\.member\.(key|values) missing"
)
"""The violations that have the code InvalidParameterException instead of ValidationException."""


def validation_error(error: msgspec.ValidationError) -> HoldfastError:
    """Return the AWS error for a request that failed to decode. Unlike AWS's message, it never quotes a value."""
    problem, _, location = describe_validation_error(error).partition(" - at ")
    if missing := _MISSING.fullmatch(problem):
        return _violation(_member_path(f"{location}.{missing[1]}"), "not be null", missing=True)
    for pattern, requirement in _CONSTRAINTS:
        if match := pattern.fullmatch(problem):
            return _violation(_member_path(location), requirement.format(*match.groups()))
    return aws_error("SerializationException", f"'{_member_path(location) or 'body'}' has the wrong type: {problem}")


def too_long(member: str, length_max: int) -> HoldfastError:
    """Return the AWS error for a request member that exceeds its maximum length."""
    return _violation(member, f"have length less than or equal to {length_max}")


def _violation(path: str, requirement: str, *, missing: bool = False) -> HoldfastError:
    code = INVALID_PARAMETER if _CHECKED_BY_OPERATION.fullmatch(f"{path} missing" if missing else path) else VALIDATION
    value = "Value null" if missing else "Value"
    return aws_error(
        code,
        f"1 validation error detected: {value} at '{path}' failed to satisfy constraint: Member must {requirement}",
    )


def _member_path(location: str) -> str:
    """Convert msgspec's `$.Filters[0].Key` to AWS's `filters.1.member.key`."""
    steps = _STEP.findall(location)
    return ".".join(name[0].lower() + name[1:] if name else f"{int(index) + 1}.member" for name, index in steps)

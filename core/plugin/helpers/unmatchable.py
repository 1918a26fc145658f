"""Patterns and templates that can never match. Vault accepts them, and they allow nothing, so they are only unwise."""

from collections.abc import Callable

from holdfast.common.insecure import Risk
from holdfast.proto.errors import InvalidArgument


def unmatchable[R](check: Callable[[R], object], record: R) -> list[Risk]:
    """Return a risk for `insecure.accept` and `risk_findings` if `check` raises InvalidArgument for the record."""
    try:
        check(record)
    except InvalidArgument as error:
        problem, _, remedy = error.message.partition(": ")
        return [Risk(error.field or "", problem, remedy or "correct or remove it")]
    return []

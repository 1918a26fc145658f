"""Plug-ins that were written against release 0.3.0 can use the earlier names of renamed fields."""

import dataclasses
from functools import partial

import pytest

from holdfast.core.plugin import OperationSpec, folder
from holdfast.core.plugin.conformance import Sample
from holdfast.core.plugin.internal import contract
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.side_effects import SideEffectContext


@pytest.mark.parametrize(
    ("create", "alias", "name"),
    [
        (partial(OperationSpec, None, "Help."), "in_turn", "serialize"),
        (partial(OperationSpec, None, "Help."), "asks_outside", "calls_external"),
        (partial(Sample, "read", "config"), "refused", "rejected"),
        (partial(LeaseContext, "id", {}, None, None, bytes), "ends", "expires_at"),
        (partial(SideEffectContext, None), "lease_ends", "lease_expires_at"),
    ],
)
def test_alias_sets_and_reads_its_field(create: partial, alias: str, name: str) -> None:
    value = object()
    expected = create(**{name: value})
    assert getattr(expected, alias) is value
    assert create(**{alias: value}) == expected
    assert dataclasses.replace(create(), **{alias: value}) == expected


def test_renamed_functions_and_types_keep_their_released_names() -> None:
    assert folder.members is folder.record_fields
    assert contract.act is contract.node_operation
    assert contract.AskElsewhere is contract.Subrequest

"""A stored parameter that the previous release would ignore needs the newest feature level."""

from typing import Annotated

import msgspec
import pytest

from holdfast.core.plugin import Boolean
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.declared import Stored, require_levels
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    single_use: Annotated[bool, Boolean("Allow one login."), Stored(level=NEWEST_LEVEL)] = False


class Role(msgspec.Struct, frozen=True, kw_only=True):
    limits: Limits = Limits()


async def test_only_a_value_other_than_the_default_needs_the_level() -> None:
    view, restricted = MemoryView(), Role(limits=Limits(single_use=True))
    await require_levels(view, restricted)
    view.level = FLOOR_LEVEL
    await require_levels(view, Role())
    with pytest.raises(FailedPrecondition, match=f"single_use needs feature level {NEWEST_LEVEL:d}"):
        await require_levels(view, restricted)

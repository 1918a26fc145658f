"""At each feature level, `sys/policy-validate` predicts whether a policy can be written."""

import pytest
from support.node.feature_levels import set_level
from support.node.kv import KvNode

from holdfast.core.plugin import FeatureLevel
from holdfast.proto.errors import FailedPrecondition

RULES = {
    FeatureLevel.V0_3: 'capabilities = ["subscribe"]',
    FeatureLevel.V0_4: 'capabilities = ["read"], policy = "read"',
    FeatureLevel.V0_6: 'capabilities = ["list"], list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}"',
}


@pytest.mark.parametrize("level", FeatureLevel)
@pytest.mark.parametrize("needed", RULES)
async def test_validation_agrees_with_the_write(needed: FeatureLevel, level: FeatureLevel) -> None:
    node = await KvNode().bootstrap()
    await set_level(node, level)
    data = {"policy": f'# a comment\npath "plain/*" {{ {RULES[needed]} }}'}
    result = await node.ask("update", "sys/policy-validate", data)
    assert result["valid"] == (level >= needed)
    if result["valid"]:
        await node.ask("update", "sys/policies/acl/app", data)
        return
    [error] = [problem for problem in result["problems"] if problem["severity"] == "error"]
    assert error["line"] == 2
    assert f"needs feature level {needed:d}" in error["message"]
    with pytest.raises(FailedPrecondition, match=rf"\(line 2\) needs feature level {needed:d}"):
        await node.ask("update", "sys/policies/acl/app", data)

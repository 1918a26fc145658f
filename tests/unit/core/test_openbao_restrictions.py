"""A restriction that only OpenBao has is rejected instead of being ignored."""

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument
from holdfast.server import plugins

CASES = [
    ("pki/roles/r", {"allow_any_name": True}, {"allowed_ip_sans_cidr": ["10.0.0.0/8"]}, []),
    ("pki/roles/r", {"allow_any_name": True}, {"not_after_bound": "forbid"}, "permit"),
    ("auth/approle/role/r", {"token_policies": "a"}, {"token_strictly_bind_ip": True}, False),
    ("sys/policies/acl/p", {"policy": 'path "a" { capabilities = ["read"] }'}, {"ttl": "1h"}, "0s"),
    ("sys/policy/p", {"policy": 'path "a" { capabilities = ["read"] }'}, {"cas": 3}, 0),
    ("secret/metadata/s", {"max_versions": 3}, {"metadata_cas_required": True}, False),
]


@pytest.mark.parametrize(("path", "data", "restriction", "neutral"), CASES)
async def test_restriction_is_rejected_and_its_neutral_value_is_accepted(path, data, restriction, neutral) -> None:
    loaded = plugins.load(())
    engines, methods = (list(plugins.served(loaded, kind).values()) for kind in ("secret", "auth"))
    node = await CoreNode(engines=engines, methods=methods).bootstrap()
    for mount in ("mounts/pki", "auth/approle"):
        await node.ask("update", f"sys/{mount}", {})
    (name,) = restriction
    with pytest.raises(InvalidArgument, match=f"does not support {name}"):
        await node.ask("update", path, data | restriction, vault_api=True)
    await node.ask("update", path, data | {name: neutral}, vault_api=True)

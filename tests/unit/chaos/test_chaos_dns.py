"""The hosts file of the DNS fault."""

import pytest

from holdfast.chaos.nemesis.dns import falsify_hosts

TRUE = "127.0.0.1 localhost\n10.0.0.1 node-1.test\n10.0.0.2 node-2.test\n"


@pytest.mark.parametrize(
    ("how", "told"),
    [
        ("nowhere", "127.0.0.1 localhost\n192.0.2.1 node-1.test\n192.0.2.1 node-2.test\n"),
        ("unknown", "127.0.0.1 localhost\n"),
        ("swapped", "127.0.0.1 localhost\n10.0.0.2 node-1.test\n10.0.0.1 node-2.test\n"),
    ],
)
def test_dns_fault_spares_only_localhost(how: str, told: str) -> None:
    assert falsify_hosts(TRUE, how) == told

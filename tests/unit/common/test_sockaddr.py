"""go-sockaddr's templates select addresses as they do in Vault."""

from ipaddress import ip_interface

import pytest

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.sockaddr import InterfaceAddress, evaluate

ADDRESSES = [
    InterfaceAddress("lo", ip_interface("127.0.0.1/8"), ("up", "loopback")),
    InterfaceAddress("docker0", ip_interface("172.17.0.1/16")),
    InterfaceAddress("eth0", ip_interface("fe80::1/64"), default=True),
    InterfaceAddress("eth0", ip_interface("10.0.0.5/24"), default=True),
    InterfaceAddress("eth1", ip_interface("11.0.0.1/24")),
    InterfaceAddress("eth2", ip_interface("10.1.0.1/8"), ()),
]


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("https://{{ GetPrivateIP }}:8201", "https://10.0.0.5:8201"),
        ("{{ GetPrivateIPs }}", "10.1.0.1 172.17.0.1 10.0.0.5"),
        ("{{ GetPublicIP }}", "11.0.0.1"),
        ('{{ GetInterfaceIP "eth0" }}|{{ GetInterfaceIP "lo" }}', "10.0.0.5|"),
        ('{{ GetPrivateInterfaces | include "network" "172.16.0.0/12" | attr "address" }}', "172.17.0.1"),
        ('{{ GetAllInterfaces | include "flags" "down" | join "name" "," }}', "eth2"),
    ],
)
def test_sockaddr_template_selects_addresses(template: str, expected: str) -> None:
    assert evaluate(template, ADDRESSES) == expected


def test_an_unknown_selector_is_named() -> None:
    with pytest.raises(TemplateError, match="selector 'colour'"):
        evaluate('{{ GetAllInterfaces | include "colour" "red" }}', ADDRESSES)

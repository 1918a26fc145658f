"""go-sockaddr's templates, such as `{{ GetPrivateIP }}`, which select among this machine's network addresses."""

import ctypes
import ipaddress
import re
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.render import Template


@dataclass(frozen=True)
class InterfaceAddress:
    """One address of a network interface. flags: such as "up". default: the interface has the default route."""

    name: str
    address: ipaddress.IPv4Interface | ipaddress.IPv6Interface
    flags: tuple[str, ...] = ("up",)
    default: bool = False


Addresses = Sequence[InterfaceAddress]

_NOT_FORWARDABLE = (
    "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4"
    " ::1/128 ::/128 ::ffff:0:0/96 2001::/23 2001:db8::/32 fe80::/10"
)
_RFC_NETWORKS = {
    "1918": "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16",
    "3927": "169.254.0.0/16",
    "4193": "fc00::/7",
    "6598": "100.64.0.0/10",
    "6890": f"{_NOT_FORWARDABLE} 10.0.0.0/8 100.64.0.0/10 172.16.0.0/12 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15"
    " 64:ff9b::/96 100::/64 2001::/16 2002::/16 fc00::/7",
}
_FLAG_BITS = {
    "up": 0x1,
    "broadcast": 0x2,
    "loopback": 0x8,
    "point-to-point": 0x10,
    "multicast": 0x1000 if sys.platform == "linux" else 0x8000,
}


def evaluate(source: str, addresses: Addresses | None = None) -> str:
    """Render a go-sockaddr template over `addresses`, by default this machine's. Raises TemplateError."""
    every = list(local_addresses() if addresses is None else addresses)
    forwardable = _select("flags", "forwardable", every)
    routable = _sort("default,type,size", _select("flags", "up", forwardable))
    private, public = _select("rfc", "6890", routable), _select("rfc", "6890", routable, keep=False)
    functions: dict[str, Function] = {
        "GetAllInterfaces": lambda: every,
        "GetDefaultInterfaces": lambda: [entry for entry in every if entry.default],
        "GetPrivateInterfaces": lambda: private,
        "GetPublicInterfaces": lambda: public,
        "GetPrivateIP": lambda: _attribute("address", private),
        "GetPublicIP": lambda: _attribute("address", public),
        "GetPrivateIPs": lambda: _address_list(_select("rfc", "6890", forwardable)),
        "GetPublicIPs": lambda: _address_list(_select("rfc", "6890", every, keep=False)),
        "GetInterfaceIP": lambda name: _attribute("address", _sort("type,size", _select("name", name, forwardable))),
        "GetInterfaceIPs": lambda name: _address_list(_select("name", name, every)),
        "include": _select,
        "exclude": partial(_select, keep=False),
        "sort": _sort,
        "limit": lambda count, entries: entries[:count],
        "offset": lambda count, entries: entries[count:],
        "unique": _unique,
        "attr": _attribute,
        "join": _join,
    }
    return Template(source, functions).render(every)


def _within(networks: str, entry: InterfaceAddress) -> bool:
    return any(entry.address.ip in ipaddress.ip_network(network, strict=False) for network in networks.split())


def _has_flag(flag: str, entry: InterfaceAddress) -> bool:
    ip = entry.address.ip
    derived = {
        "down": "up" not in entry.flags,
        "forwardable": not _within(_NOT_FORWARDABLE, entry),
        "global unicast": not (ip.is_loopback or ip.is_link_local or ip.is_multicast or ip.is_unspecified),
        "link-local unicast": ip.is_link_local,
        "unspecified": ip.is_unspecified,
    }
    if flag not in derived and flag not in _FLAG_BITS:
        raise TemplateError(f"sockaddr does not support the flag {flag!r}")
    return derived.get(flag, flag in entry.flags)


def _lookup(table: Mapping[str, Any], name: str, noun: str) -> Any:
    if name.lower() not in table:
        raise TemplateError(f"sockaddr does not support the {noun} {name!r}; use one of {', '.join(table)}")
    return table[name.lower()]


_SELECTORS: Mapping[str, Callable[[str, InterfaceAddress], object]] = {
    "address": lambda pattern, entry: re.search(pattern, _cidr(entry)),
    "flag": lambda flags, entry: all(_has_flag(flag, entry) for flag in flags.lower().split("|")),
    "flags": lambda flags, entry: all(_has_flag(flag, entry) for flag in flags.lower().split("|")),
    "name": lambda pattern, entry: re.search(pattern, entry.name),
    "network": lambda networks, entry: _within(networks.replace("|", " "), entry),
    "rfc": lambda numbers, entry: any(_within(_lookup(_RFC_NETWORKS, rfc, "RFC"), entry) for rfc in numbers.split("|")),
    "size": lambda sizes, entry: str(entry.address.network.prefixlen) in sizes.split("|"),
    "type": lambda types, entry: {"ip", f"ipv{entry.address.version}"} & set(types.lower().split("|")),
}
_SORT_KEYS: Mapping[str, Callable[[InterfaceAddress], Any]] = {
    "address": lambda entry: (entry.address.version, int(entry.address.ip)),
    "default": lambda entry: not entry.default,
    "name": lambda entry: entry.name,
    "private": lambda entry: not _within(_RFC_NETWORKS["6890"], entry),
    "size": lambda entry: (entry.address.version, entry.address.network.prefixlen),
    "type": lambda entry: entry.address.version,
}
_ATTRIBUTES: Mapping[str, Callable[[InterfaceAddress], object]] = {
    "address": lambda entry: entry.address.ip,
    "broadcast": lambda entry: entry.address.network.broadcast_address,
    "mask_bits": lambda entry: entry.address.network.prefixlen,
    "name": lambda entry: entry.name,
    "netmask": lambda entry: entry.address.netmask,
    "network": lambda entry: entry.address.network.network_address,
    "size": lambda entry: entry.address.network.num_addresses,
    "string": lambda entry: _cidr(entry),
    "type": lambda entry: f"IPv{entry.address.version}",
}


def _cidr(entry: InterfaceAddress) -> str:
    return str(entry.address.ip if entry.address.network.num_addresses == 1 else entry.address)


def _select(selector: str, argument: str, entries: Addresses, *, keep: bool = True) -> Addresses:
    matches = _lookup(_SELECTORS, selector, "selector")
    try:
        return [entry for entry in entries if bool(matches(argument, entry)) is keep]
    except re.error:
        raise TemplateError("sockaddr: the regular expression is invalid") from None


def _sort(keys: str, entries: Addresses) -> Addresses:
    for key in reversed([key.strip() for key in keys.split(",")]):
        entries = sorted(entries, key=_lookup(_SORT_KEYS, key.lstrip("+-"), "sort key"), reverse=key.startswith("-"))
    return entries


def _unique(name: str, entries: Addresses) -> Addresses:
    """Remove each entry whose attribute equals that of the entry before it."""
    values = [_attribute(name, entry) for entry in entries]
    return [entry for index, entry in enumerate(entries) if not index or values[index] != values[index - 1]]


def _attribute(name: str, entries: Addresses | InterfaceAddress) -> str:
    """Return an attribute of an entry, or of the first entry of a list, or "" for an empty list."""
    first = entries if isinstance(entries, InterfaceAddress) else next(iter(entries), None)
    return "" if first is None else str(_lookup(_ATTRIBUTES, name, "attribute")(first))


def _join(name: str, separator: str, entries: Addresses) -> str:
    return separator.join(_attribute(name, entry) for entry in entries)


def _address_list(entries: Addresses) -> str:
    return _join("address", " ", _sort("type,size", entries))


class _Ifaddrs(ctypes.Structure):
    """The leading members of `struct ifaddrs`, which Linux and macOS share."""

    _fields_ = (
        ("next", ctypes.c_void_p),
        ("name", ctypes.c_char_p),
        ("flags", ctypes.c_uint),
        ("address", ctypes.c_void_p),
        ("netmask", ctypes.c_void_p),
    )


def local_addresses() -> Addresses:
    """Return this machine's IP addresses, in the order of their interfaces. Raises TemplateError."""
    libc, first = ctypes.CDLL(None), ctypes.c_void_p()
    if libc.getifaddrs(ctypes.byref(first)):
        raise TemplateError("sockaddr: the network interfaces cannot be listed")
    try:
        found = list(_read_addresses(first.value, _default_interface()))
    finally:
        libc.freeifaddrs(first)
    indexes = {name: index for index, name in socket.if_nameindex()}
    return sorted(found, key=lambda entry: indexes.get(entry.name, 0))


def _read_addresses(pointer: int | None, default: str) -> Iterator[InterfaceAddress]:
    while pointer:
        entry = _Ifaddrs.from_address(pointer)
        pointer = entry.next
        if not entry.address or not entry.netmask:
            continue
        header = ctypes.string_at(entry.address, 2)
        family = int.from_bytes(header, sys.byteorder) if sys.platform == "linux" else header[1]
        if family in (socket.AF_INET, socket.AF_INET6):
            offset, size = (4, 4) if family == socket.AF_INET else (8, 16)
            ip = ipaddress.ip_address(ctypes.string_at(entry.address + offset, size))
            bits = int.from_bytes(ctypes.string_at(entry.netmask + offset, size)).bit_count()
            name = entry.name.decode().partition(":")[0]  # "eth0:1" is an alias of eth0
            flags = tuple(flag for flag, bit in _FLAG_BITS.items() if entry.flags & bit)
            yield InterfaceAddress(name, ipaddress.ip_interface(f"{ip}/{bits}"), flags, name == default)


def _default_interface() -> str:
    """Return the name of the interface with the default IPv4 route, or "" if that is unknown."""
    try:
        routes = [line.split() for line in Path("/proc/net/route").read_text().splitlines()[1:]]
    except OSError:
        return ""
    return next((route[0] for route in routes if route[1] == route[7] == "00000000"), "")

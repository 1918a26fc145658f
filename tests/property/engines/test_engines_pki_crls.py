"""CRLs against a reference model: the revoked serial numbers and their expiry times."""

import asyncio
from typing import Any

from cryptography import x509
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.node.pki import WEB, crl, issued, pki, work
from support.pytest_plugins.examples import examples

HOUR = 3600
KINDS: dict[str, dict[str, Any]] = {
    "plain": {"auto_rebuild": False, "enable_delta": False},
    "rebuilt": {"auto_rebuild": True, "enable_delta": False},
    "delta": {"auto_rebuild": True, "enable_delta": True},
    "short": {"expiry": "13h"},
    "long": {"expiry": "200h"},
}

steps = st.lists(
    st.one_of(
        st.tuples(st.just("revoke"), st.sampled_from(("1h", "30h", "700h"))),
        st.tuples(st.just("revoke"), st.sampled_from(("1h", "30h", "700h"))),
        st.tuples(st.just("wait"), st.sampled_from((0, 1, 20, HOUR, 17 * HOUR, 60 * HOUR, 90 * HOUR))),
        st.tuples(st.just("configure"), st.sampled_from(tuple(KINDS))),
        st.tuples(st.just("tidy"), st.just("")),
        st.tuples(st.just("renew"), st.just("")),
    ),
    max_size=14,
)


def number(one: x509.CertificateRevocationList) -> int:
    return one.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number


async def play(sequence: list[tuple[str, Any]]) -> None:
    node = await pki(WEB)
    revoked: dict[int, float] = {}
    fetched: list[tuple[int, set[int]]] = []
    for step, what in sequence:
        match step:
            case "revoke":
                certificate = await issued(node, ttl=what)
                serial = certificate.serial_number
                await node.ask("update", "pki/revoke", {"serial_number": serial.to_bytes(20).hex()})
                revoked[serial] = certificate.not_valid_after_utc.timestamp()
            case "wait":
                node.time += what
            case "configure":
                await node.ask("update", "pki/config/crl", KINDS[what])
            case "tidy":
                wanted = {"tidy_cert_store": True, "tidy_revoked_certs": True, "safety_buffer": "1s"}
                await node.ask("update", "pki/tidy", wanted)
                await work(node)
            case "renew":
                fresh = await node.ask("update", "pki/root/generate/existing", {"common_name": "Root", "ttl": "80000h"})
                await node.ask("update", "pki/config/issuers", {"default": fresh["issuer_id"]})
        counts = {serial for serial, ends in revoked.items() if ends >= node.time}
        whole = await crl(node)
        serials = {one.serial_number for one in whole}
        assert counts <= serials <= set(revoked)
        assert whole.next_update_utc is not None
        assert whole.next_update_utc.timestamp() > node.time
        if fetched and serials != fetched[-1][1]:
            assert number(whole) > fetched[-1][0]
        assert not fetched or number(whole) >= fetched[-1][0]
        fetched.append((number(whole), serials))
        if (await node.ask("read", "pki/config/crl"))["enable_delta"]:
            delta = await crl(node, "crl/delta")
            base = delta.extensions.get_extension_for_class(x509.DeltaCRLIndicator).value.crl_number
            usable = [known for at, known in fetched if at >= base]
            assert usable  # the list that was fetched just now
            for known in usable:
                assert counts <= known | {one.serial_number for one in delta}


@settings(max_examples=examples(40), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(steps)
def test_revoked_certificate_stays_in_every_crl_until_expiry(sequence: list[tuple[str, Any]]) -> None:
    asyncio.run(play(sequence))

"""`holdfast audit verify` detects tampering within a line."""

from pathlib import Path

from holdfast.client.cli.audit_chain import Chains
from holdfast.core.plugin.audit_device import Chain, chain_mac


def test_field_appended_after_mac_is_detected(tmp_path: Path) -> None:
    line = Chain(chain_mac(b"k" * 32)).line(b'{"request":{"path":"a"}}')
    file = tmp_path / "audit.log"
    for text, problems in ((line, 0), (line[:-1] + b',"request":{"path":"b"}}', 1), (line + b" ", 1)):
        file.write_bytes(text + b"\n")
        chain = Chains()
        chain.read(file)
        assert len(chain.problems) == problems

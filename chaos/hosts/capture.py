"""Captures network traffic, so that checkers can search it for plaintext secrets.

    python -m holdfast.chaos.hosts.capture INTERFACE FILE

The command records each frame on a bridge once, whether it is forwarded or is from or to the bridge's own address. It
acknowledges the first line on standard input once it is listening, and exits at end of input. The switch and the relay
already see all traffic, so they use `Capture` directly.
"""

import os
import select
import socket
import struct
import sys
from pathlib import Path

CAPTURE = "wire.capture"
"""The name of the capture file in the host's directory."""

CAPTURE_BYTES_MAX = 256 * 1024 * 1024
"""The capture size limit for a run. Later traffic is not checked."""

ETH_P_ALL = 3
FRAME_BYTES_MAX = 256 * 1024
RECEIVE_BUFFER = 16 * 1024 * 1024
SOL_PACKET, PACKET_ADD_MEMBERSHIP, PACKET_MR_PROMISC = 263, 1, 1


class Capture:
    """A size-limited capture file. A search may miss a string that is split across two frames or chunks."""

    def __init__(self, file: Path, bytes_max: int = CAPTURE_BYTES_MAX) -> None:
        file.touch(mode=0o600)
        self._file = file.open("ab", buffering=0)  # unbuffered, because the writer is eventually killed
        self._left = bytes_max

    def add(self, piece: bytes) -> None:
        """Append a frame or a chunk of a stream."""
        if self._left > 0:
            self._file.write(piece[: self._left])
            self._left -= len(piece)

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def main(interface: str, file: str) -> None:
    """Capture until standard input ends."""
    capture = Capture(Path(file))
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as wire:
        wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
        wire.bind((interface, 0))
        promiscuous_mode = struct.pack("iHH8s", socket.if_nametoindex(interface), PACKET_MR_PROMISC, 0, b"")
        wire.setsockopt(SOL_PACKET, PACKET_ADD_MEMBERSHIP, promiscuous_mode)
        while True:
            ready, _, _ = select.select([0, wire.fileno()], [], [])
            if wire.fileno() in ready:
                capture.add(wire.recv(FRAME_BYTES_MAX))
            if 0 in ready:
                if not os.read(0, 4096):
                    return
                os.write(1, b"ok\n")


if __name__ == "__main__":
    main(*sys.argv[1:])

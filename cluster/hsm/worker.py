"""A worker process that logs in to a token and serves requests until the node closes its pipe.

The vendor's library is loaded here, not in the process that holds the cluster's keys, so a crash or a hang fails only
one request.
"""

import math
import os
import signal
import sys
from typing import BinaryIO

import msgspec

from holdfast.cluster.hsm.messages import LENGTH_BYTES, HsmRequest, HsmResponse, Login
from holdfast.cluster.seal.providers.contract import ProviderError
from holdfast.cluster.seal.providers.pkcs11_token import Pkcs11Token, load_library
from holdfast.cluster.seal.providers.process_hardening import guard_memory, own_output

_LOGIN_S = 30
_SPARE_S = 2


def main() -> None:
    """Log in, and serve requests one at a time."""
    guard_memory()
    out = own_output()
    signal.alarm(_LOGIN_S)  # exit on a hang even if the node died and cannot kill this process
    login = _read(Login)
    if login is None:
        return
    try:
        library = load_library()
        token = Pkcs11Token(token=login.settings.token, credentials=login.settings, spent=login.spent)
        session = token.session(library, writes=True)
    except ProviderError as error:
        _write(out, HsmResponse(problem="away", message=error.message, spent=error.spent))
        return
    from holdfast.cluster.hsm.keys import run_operation  # needs python-pkcs11

    _write(out, HsmResponse())
    while True:
        signal.alarm(0)
        order = _read(HsmRequest)
        if order is None:
            return
        signal.alarm(math.ceil(order.seconds) + _SPARE_S)
        response = run_operation(session, order)
        _write(out, response)
        if response.problem == "away":
            return


def _read[T](form: type[T]) -> T | None:
    """Read a message from the node, or return None at the end of input."""
    length = sys.stdin.buffer.read(LENGTH_BYTES)
    return msgspec.msgpack.decode(sys.stdin.buffer.read(int.from_bytes(length, "big")), type=form) if length else None


def _write(out: BinaryIO, response: HsmResponse) -> None:
    encoded = msgspec.msgpack.encode(response)
    out.write(len(encoded).to_bytes(LENGTH_BYTES, "big") + encoded)
    out.flush()


if __name__ == "__main__":
    main()
    os._exit(0)  # skip unloading libraries, which may crash after the response is sent

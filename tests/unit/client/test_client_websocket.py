"""The client's WebSocket frames, against the server of the `websockets` library."""

import io

import pytest
from websockets.frames import Frame, Opcode
from websockets.protocol import Protocol, Side

from holdfast.client.transport.websocket import MESSAGE_BYTES_MAX, Closed, read_messages


@pytest.mark.parametrize("size", [0, 125, 126, 65536])
def test_fragments_are_joined_and_a_ping_between_them_gets_its_pong(size: int) -> None:
    server = Protocol(Side.SERVER)
    server.send_text(b"a" * size, fin=False)
    server.send_ping(b"hello")
    server.send_continuation(b"b", fin=True)
    server.send_close(1013, "sealed")
    messages = read_messages(io.BytesIO(b"".join(server.data_to_send())), server.receive_data)
    assert next(messages) == b"a" * size + b"b"
    assert server.events_received() == [Frame(Opcode.PONG, b"hello")]
    with pytest.raises(Closed, match="sealed") as closed:
        next(messages)
    assert closed.value.code == 1013


@pytest.mark.parametrize(("size", "end"), [(10, -1), (MESSAGE_BYTES_MAX + 1, None)])
def test_truncated_or_oversized_message_is_an_error(size: int, end: int | None) -> None:
    frame = Frame(Opcode.TEXT, b"a" * size).serialize(mask=False)
    with pytest.raises(ConnectionError):
        next(read_messages(io.BytesIO(frame[:end]), len))

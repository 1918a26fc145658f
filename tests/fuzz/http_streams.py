"""Generates the bytes of HTTP connections: mostly valid, with unusual framing and headers, and sometimes damaged."""

from random import Random

import hpack
from support.node import http_wire as rig
from support.node.http_wire import Frame

_METHODS = (b"GET", b"POST", b"PUT", b"LIST", b"HEAD", b"get")
_TARGETS = (b"/", b"/v1/a", b"/a%2Fb?c=d&e", b"//a/../b", b"/a?", b"/a#b", b"*")
_FIELDS = (
    *((b"x-vault-token", value) for value in (b"a", b"b", b"", b"a b", b"a,b", b"\xe9", b"t" * 200)),
    *((name, b"1") for name in (b"x", b"content_length", b"x-forwarded-for", b"cookie")),
    (b"te", b"trailers"),
)
_UNUSUAL_FIELDS = (
    *((b"content-length", value) for value in (b"0", b"3", b"03", b"+3", b"3, 3", b"0x3", b"")),
    *((b"transfer-encoding", value) for value in (b"chunked", b"Chunked", b"identity", b"gzip, chunked")),
    *((b"connection", value) for value in (b"close", b"keep-alive", b"a, Close", b"a close")),
    *((b"x", value) for value in (b" a ", b"\ta", b"a\r\n b", b"a\nb: c", b"a\rb", b"a\0", b"a\x0b")),
    *((name, b"a") for name in (b"host", b"X-Upper", b"x ", b"", b":path", b":authority")),
    (b"host", b"b"),
    (b"host", b""),
    (b"expect", b"100-continue"),
)
_BODIES = (b"", b"abc", b"0\r\n\r\n", b"GET /inner HTTP/1.1\r\nHost: a\r\n\r\n", b"x" * 300)
_DAMAGE = (b"", b"\r", b"\n", b"\r\n", b" ", b"\t", b"\0", b":", b";", b",", b"0", b"1", b"\x80")


def generate_http1(random: Random) -> bytes:
    """Return up to three pipelined requests."""
    return _damage(b"".join(_http1_request(random) for _ in range(random.randint(1, 3))), random)


def generate_http2(random: Random) -> bytes:
    """Return a preface and up to four requests, whose frames are interleaved."""
    encoder, frames, waiting = hpack.Encoder(), list[Frame](), list[Frame]()
    fields = _draw_fields(random)
    for stream in range(1, 2 * random.randint(1, 4), 2):
        if random.random() < 0.15:
            encoder.header_table_size = random.choice((0, 100, 4096))
        fields = fields if random.random() < 0.5 else _draw_fields(random)  # a repeated header block is cached
        head, rest = _http2_request(stream, fields, encoder, random)
        sent = random.randint(0, len(waiting))
        frames += [*waiting[:sent], *head]
        waiting = waiting[sent:] + rest
        if random.random() < 0.2:
            frames.append(random.choice((Frame(rig.PING, 0, 0, bytes(8)), Frame(0x42, 0, stream, b"unknown"))))
    return rig.HTTP2_START + _damage(b"".join(frame.encode() for frame in frames + waiting), random)


def split(data: bytes, random: Random) -> list[bytes]:
    """Return the data in up to four parts, some of which may be empty."""
    cuts = sorted(random.randint(0, len(data)) for _ in range(random.randrange(4)))
    return [data[start:end] for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True)]


def _draw_fields(random: Random) -> list[tuple[bytes, bytes]]:
    return random.choices(_FIELDS, k=random.randrange(4)) + random.choices(
        _UNUSUAL_FIELDS, k=random.choice((0, 0, 0, 0, 1, 2))
    )


def _http1_request(random: Random) -> bytes:
    body, fields = random.choice(_BODIES), [(b"Host", b"a"), *_draw_fields(random)]
    if random.random() < 0.4:
        fields.append((b"Transfer-Encoding", b"chunked"))
        sizes = (b"%x", b"%X", b"00%x", b"%x;a=b", b'%x;a="b;c"', b"%x ;a")
        chunks = (random.choice(sizes) % len(part) + b"\r\n%b\r\n" % part for part in split(body, random) if part)
        body = b"".join(chunks) + b"0\r\n" + random.choice((b"", b"X-Vault-Token: trailer\r\n")) + b"\r\n"
    elif body or random.random() < 0.5:
        fields.append((b"Content-Length", b"%d" % len(body)))
    random.shuffle(fields)
    target, minor = random.choice((*_TARGETS, b"http://a/b?c", b"http://b/c")), random.random() < 0.9
    lines = (name + random.choice((b": ", b":", b":\t ")) + value + b"\r\n" for name, value in fields)
    return b"%b %b HTTP/1.%d\r\n%b\r\n%b" % (random.choice(_METHODS), target, minor, b"".join(lines), body)


def _http2_request(
    stream: int, fields: list[tuple[bytes, bytes]], encoder: hpack.Encoder, random: Random
) -> tuple[list[Frame], list[Frame]]:
    """Return the frames of the header block, and the frames that follow it."""
    body, varied = random.choice(_BODIES), random.random() < 0.5
    method, target = (random.choice(_METHODS), random.choice(_TARGETS)) if varied else (b"POST", b"/")
    headers = [(b":method", method), (b":scheme", b"http"), (b":path", target), (b":authority", b"a"), *fields]
    if random.random() < 0.3:
        headers.append((b"content-length", b"%d" % len(body)))
    first, *others = split(encoder.encode(headers, huffman=random.random() < 0.5), random)
    rest = [_pad(Frame(rig.DATA, 0, stream, part), random) for part in split(body, random) if body]
    if random.random() < 0.2:
        trailer = random.choice((*_FIELDS, *_UNUSUAL_FIELDS))
        block = hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*trailer)])
        rest.append(Frame(rig.HEADERS, rig.END_HEADERS, stream, block))
    flags, priority = (0x20, bytes(5)) if random.random() < 0.2 else (0, b"")
    head = [_pad(Frame(rig.HEADERS, flags, stream, priority + first), random)]
    head += [Frame(rig.CONTINUATION, 0, stream, part) for part in others if part]
    head[-1] = head[-1]._replace(flags=head[-1].flags | rig.END_HEADERS)
    frames, last = (rest, -1) if rest else (head, 0)
    frames[last] = frames[last]._replace(flags=frames[last].flags | rig.END_STREAM)
    return head, rest


def _pad(frame: Frame, random: Random) -> Frame:
    if random.random() < 0.8:
        return frame
    size = random.randrange(4)
    return frame._replace(flags=frame.flags | 0x08, payload=bytes([size]) + frame.payload + bytes(size))


def _damage(data: bytes, random: Random) -> bytes:
    for _ in range(random.choice((0, 0, 1, 1, 2))):
        at = random.randrange(len(data))
        if random.random() < 0.5:
            data = data[:at] + bytes([data[at] ^ 1 << random.randrange(8)]) + data[at + 1 :]
        else:
            data = data[:at] + random.choice(_DAMAGE) + data[at + random.randrange(2) :]
    return data

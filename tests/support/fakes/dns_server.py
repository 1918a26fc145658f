"""A DNS server on loopback that serves the test's records."""

import socketserver
import threading
from collections import defaultdict
from pathlib import Path
from types import TracebackType
from typing import Any

import dns.flags
import dns.message
import dns.rcode
import dns.rrset


class DnsServer:
    """A stub DNS server.

    records: the values, by name (without a trailing dot) and type.
    asked: the received queries.
    address: "127.0.0.1:port".
    published: a file with one line "present NAME TEXT" for each TXT record.
    """

    def __init__(self) -> None:
        self.records: dict[tuple[str, str], list[str]] = defaultdict(list)
        self.asked: list[tuple[str, str]] = []
        self.published: Path | None = None
        outer = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                data, connection = self.request
                connection.sendto(outer.answer(data), self.client_address)

        self._server = socketserver.ThreadingUDPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self._server.server_address[1]}"

    def answer(self, data: bytes) -> bytes:
        query = dns.message.from_wire(data)
        [question] = query.question
        name, kind = question.name.to_text(omit_final_dot=True).lower(), dns.rdatatype.to_text(question.rdtype)
        self.asked.append((name, kind))
        response: Any = dns.message.make_response(query)
        response.flags |= dns.flags.AA | dns.flags.RA
        found = [*self.records.get((name, kind), ())]
        if kind == "TXT" and self.published is not None and self.published.exists():
            lines = [line.split() for line in self.published.read_text().splitlines()]
            found += [f'"{text}"' for verb, known, text in lines if verb == "present" and known.rstrip(".") == name]
        if found:
            response.answer.append(dns.rrset.from_text(question.name, 5, "IN", kind, *found))
        elif not any(known == name for known, _ in self.records):
            response.set_rcode(dns.rcode.NXDOMAIN)
        whole: bytes = response.to_wire()
        return whole

    def __enter__(self) -> DnsServer:
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()

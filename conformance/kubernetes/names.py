"""Stands in for CoreDNS at the given address: SERVICE.NAMESPACE.svc.cluster.local is that Service's cluster IP."""

import socket
import socketserver
import struct
import sys

from kube import CommandFailed, get

HEADER_BYTES, TYPE_A, ANSWER, NO_SUCH_NAME = 12, b"\0\1", 0x8580, 3


def address_of(labels):
    try:
        if labels[2:] == ["svc", "cluster", "local"]:
            return socket.inet_aton(get("service", f"--namespace={labels[1]}", "--", labels[0])["spec"]["clusterIP"])
    except (CommandFailed, OSError):
        pass
    return None


class Resolver(socketserver.DatagramRequestHandler):
    def handle(self):
        header, labels = self.rfile.read(HEADER_BYTES), []
        while length := self.rfile.read(1)[0]:
            labels.append(self.rfile.read(length).decode())
        wants_address, address = self.rfile.read(4).startswith(TYPE_A), address_of(labels)
        question = self.packet[HEADER_BYTES : self.rfile.tell()]
        # The name points back at the question's.
        record = struct.pack("!3HIH", 0xC000 | HEADER_BYTES, 1, 1, 5, 4) + address if address and wants_address else b""
        flags = ANSWER if address else ANSWER | NO_SUCH_NAME
        self.wfile.write(header[:2] + struct.pack("!5H", flags, 1, bool(record), 0, 0) + question + record)


socketserver.ThreadingUDPServer((sys.argv[1], 53), Resolver).serve_forever()

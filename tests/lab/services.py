"""The servers' surroundings: a web server, and a time server (RFC 4330).

The web server has the folder `www`, and appends the webhooks that it receives to messages.jsonl.
"""
import http.server
import socket
import struct
import threading
import time

from servers import clock_lag

SECONDS_FROM_1900_TO_1970 = 2208988800


class WebServer(http.server.SimpleHTTPRequestHandler):
    def __init__(self, *arguments):
        super().__init__(*arguments, directory="www")

    def do_POST(self):
        with open("messages.jsonl", "ab") as messages:
            messages.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response(204)
        self.end_headers()


def serve_time():
    """Debian's time servers would replace this machine's own, so the lab answers by itself."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("", 123))
    while True:
        request, client = server.recvfrom(48)
        now = int((time.time() - clock_lag() + SECONDS_FROM_1900_TO_1970) * 2**32) % 2**64
        server.sendto(struct.pack("!BBbbII4sQ8sQQ", 0x24, 1, 6, -20, 0, 0, b"LOCL", now, request[40:], now, now), client)


threading.Thread(target=serve_time, daemon=True).start()
http.server.ThreadingHTTPServer(("", 80), WebServer).serve_forever()

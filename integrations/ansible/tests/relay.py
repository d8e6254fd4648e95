"""A relay before a real host, with which a test loses answers, and changes the cluster between two requests."""

import http.client
import http.server
import re
import ssl
import threading


class Relay(http.server.ThreadingHTTPServer):
    """Presents a certificate chain, and passes each request on to the host 127.0.0.1.

    The first request whose method and path match the pattern `trigger` calls `before`. With `loses_answer`, it then gets no answer.
    """

    def __init__(self, chain, key, trigger=None, before=lambda: None, loses_answer=False):
        super().__init__(("127.0.0.9", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(chain, key)
        self.socket = context.wrap_socket(self.socket, server_side=True)

        self.address = f"127.0.0.9:{self.server_port}"
        self.trigger = trigger
        self.before = before
        self.loses_answer = loses_answer
        self.requests = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_error):
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    def relay(self):
        relay = self.server
        request = f"{self.command} {self.path}"
        relay.requests.append(request)
        is_triggered = relay.trigger is not None and re.fullmatch(relay.trigger, request)
        if is_triggered:
            relay.trigger = None
            relay.before()

        host = http.client.HTTPSConnection("127.0.0.1", 7402, context=ssl._create_unverified_context())
        host.request(self.command, self.path, self.rfile.read(int(self.headers.get("Content-Length", 0))), dict(self.headers))
        answer = host.getresponse()
        body = answer.read()
        host.close()

        if not (is_triggered and relay.loses_answer):
            self.send_response(answer.status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = relay

    def log_message(self, *_words):
        pass

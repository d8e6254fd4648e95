"""A client of Holdfast's API, on Python's standard library.

It verifies each host with the hash of the cluster's authority, which is the first part of every token. It turns to the next
host if one does not answer. It repeats a request only where that cannot execute it twice (docs/design/api.md#ansible).
"""

import hashlib
import http.client
import json
import re
import ssl
import time
import uuid
from urllib.parse import quote, urlencode, urlsplit

# A lookup keeps the byte order mark of a file.
MARK = "\ufeff"
DEFAULT_PORT = 7402
CONNECT_SECONDS = 5
# The slowest request of the modules is a snapshot, which a host gives up after about 40 s.
ANSWER_SECONDS = 60
RETRY_PAUSE_SECONDS = 1
PAGE_SIZE = 1000
UNUSED_ID = 2**32 - 1
API_NAME = re.compile(r"api\.[^.]+\.holdfast")
TOKEN = re.compile(r"([0-9a-f]{64})\.[!-~]+")
# Errors of these kinds promise that the request was not executed.
NOT_EXECUTED = ("unavailable", "unfinished", "unreachable", "too-many-requests")


class Failure(Exception):
    """An error for the user. `code` is the API's code, if the API has reported the error."""

    def __init__(self, message, code=None):
        super().__init__(message)
        self.code = code


class NotFound(Failure):
    """The cluster has confirmed that an object does not exist."""


class Outdated(Failure):
    """The object has changed since it was read. The caller must read it again."""


class Uncertain(Outdated):
    """The request may or may not have been executed."""


class Untrusted(Failure):
    """A server has no certificate of the token's cluster."""


def by_name(collection, name):
    return f"/v1/{collection}/{quote(name, safe='')}"


def by_id(collection, item):
    """Returns the path that names this very object, even after another one has taken its name."""
    return f"/v1/{collection}/id:{item['id']}"


def read_token(token, token_file):
    if token:
        return token.lstrip(MARK).strip()
    if not token_file:
        raise Failure("Set api_token or api_token_file; `holdfast api-token create` prints a token.")
    try:
        with open(token_file, "rb") as file:
            content = file.read()
        return content.decode(json.detect_encoding(content)).strip()
    except UnicodeDecodeError as error:
        raise Failure(f"api_token_file {token_file} is not text in UTF-8 or UTF-16; save it as UTF-8.") from error
    except OSError as error:
        raise Failure(f"Cannot read api_token_file {token_file}: {error.strerror}.") from error


def split_address(text):
    """Returns the host and the port of `HOST`, `HOST:PORT`, `IPV6` or `[IPV6]:PORT`."""
    text = text.strip()
    is_bare_ipv6 = text.count(":") > 1 and "[" not in text
    try:
        parts = urlsplit(f"//[{text}]" if is_bare_ipv6 else f"//{text}")
        if parts.hostname and not parts.path:
            return parts.hostname, parts.port or DEFAULT_PORT
    except ValueError:
        pass
    raise Failure(f"api_addresses has {text!r}; give a name or an IP address, with an optional port, such as 192.0.2.1:7402.")


def presented_chain(connection):
    """Returns the certificates that a server has sent, in DER."""
    if hasattr(connection, "get_unverified_chain"):
        return connection.get_unverified_chain()
    # Python 3.10 to 3.12 have the method only on the inner object.
    inner = connection._sslobj
    if not hasattr(inner, "get_unverified_chain"):
        raise Failure("Holdfast's modules need Python 3.10 or later. Run them on the controller, with delegate_to: localhost.")
    return [ssl.PEM_cert_to_DER_cert(certificate.public_bytes()) for certificate in inner.get_unverified_chain()]


class Connection(http.client.HTTPConnection):
    """A TLS connection that names no server, so that a host presents the cluster's own certificate."""

    def __init__(self, address, context):
        super().__init__(*address, timeout=CONNECT_SECONDS)
        self.context = context

    def connect(self):
        super().connect()
        self.sock = self.context.wrap_socket(self.sock)
        self.sock.settimeout(ANSWER_SECONDS)


class Client:
    """The API of one cluster. `timeout` is the number of seconds for which a request is retried."""

    def __init__(self, hosts, token, timeout):
        parts = TOKEN.fullmatch(token)
        if not parts:
            raise Failure("The token is not an API token of Holdfast; `holdfast api-token create` prints one.")
        if not hosts:
            raise Failure("Set api_addresses to the addresses of some hosts of the cluster.")

        self.addresses = [split_address(host) for host in hosts]
        self.token = token
        self.pin = parts.group(1)
        self.timeout = timeout
        self.trust = None

    def get(self, path, **query):
        return self.request("GET", path, query=query)

    def find(self, path):
        """Returns an object, or None if the cluster confirms that it does not exist."""
        try:
            return self.get(path)
        except NotFound:
            return None

    def require_majority(self):
        """Turns to a host that has a majority. A host without one answers from its last known state.

        A host says that an object does not exist only after a majority has confirmed its state, so this asks for such an object.
        """
        self.find(f"/v1/vms/id:{UNUSED_ID}")

    def list(self, path, **query):
        items = []
        while True:
            page = self.get(path, limit=PAGE_SIZE, **query)
            items += page["items"]
            if not page.get("next"):
                return items
            query["after"] = page["next"]

    def request(self, method, path, body=None, query=None, revision=None):
        """Sends a request until a host gives a final answer, and returns that answer."""
        words = {name: str(value).lower() if isinstance(value, bool) else value for name, value in (query or {}).items()}
        target = f"{path}?{urlencode(words)}" if words else path
        changes = method != "GET" and not (query or {}).get("dry_run")

        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        if revision:
            headers["If-Match"] = f'"{revision}"'
        if method == "POST" and changes:
            headers["Idempotency-Key"] = str(uuid.uuid4())

        deadline = time.monotonic() + self.timeout
        while True:
            errors = []
            for _address in list(self.addresses):
                try:
                    return self.attempt(method, target, body, headers, changes)
                except (OSError, http.client.HTTPException, Untrusted) as error:
                    errors.append((self.addresses[0], error))
                # The host that answers stays the first, so that later reads see what it has written.
                self.addresses.append(self.addresses.pop(0))

            if time.monotonic() >= deadline or all(isinstance(error, Untrusted) for _address, error in errors):
                reasons = "; ".join(f"{host} port {port}: {error}" for (host, port), error in errors)
                raise Failure(f"No host has completed {method} {path}: {reasons}", "unavailable")
            time.sleep(RETRY_PAUSE_SECONDS)

    def attempt(self, method, target, body, headers, changes):
        """Asks the first host. Raises an OSError or an HTTPException if the same request may go to another host."""
        connection = self.connect(self.addresses[0])
        try:
            connection.request(method, target, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            if changes and "Idempotency-Key" not in headers:
                self.addresses.append(self.addresses.pop(0))
                raise Uncertain(f"The answer to {method} {target} was lost: {error}", "unknown") from error
            raise
        finally:
            connection.close()

        try:
            answer = json.loads(text)
        except ValueError as error:
            raise Failure(f"The answer to {method} {target} has the status {response.status}, and is not JSON.") from error
        if response.status < 300:
            return answer
        raise error_of(answer, changes)

    def connect(self, address):
        """Returns a connection to a host of the token's cluster. Nothing is sent before the host is verified."""
        self.trust = self.trust or self.fetch_authority(address)
        connection = Connection(address, self.trust)
        try:
            connection.connect()
        except ssl.SSLCertVerificationError as error:
            raise Untrusted(f"its certificate is not valid for the token's cluster ({error.verify_message})") from error

        names = connection.sock.getpeercert().get("subjectAltName", ())
        if not any(kind == "DNS" and API_NAME.fullmatch(name) for kind, name in names):
            connection.close()
            raise Untrusted("its certificate is not that of a host")
        return connection

    def fetch_authority(self, address):
        """Returns a TLS context that trusts only the authority whose hash is in the token."""
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname = False
        unverified.verify_mode = ssl.CERT_NONE
        connection = Connection(address, unverified)
        try:
            connection.connect()
            chain = presented_chain(connection.sock)
        finally:
            connection.close()

        pinned = [certificate for certificate in chain if hashlib.sha256(certificate).hexdigest() == self.pin]
        if not pinned:
            raise Untrusted("its certificate is not from the token's cluster")

        # The name in the certificate has the cluster's ID, which the token lacks. `connect` checks its form.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(cadata=pinned[0])
        return context


def error_of(problem, changes):
    """Returns the exception for an error of the API. `changes` is true if the request may have an effect."""
    kind = problem.get("kind")
    code = problem.get("code")
    message = "; ".join(part for part in (problem.get("detail"), problem.get("hint")) if part)

    # The code `request-known` means that an earlier attempt with this Idempotency-Key is still running.
    if kind in NOT_EXECUTED or code == "request-known" or (kind == "unknown" and not changes):
        return ConnectionError(message)
    if kind == "unknown":
        return Uncertain(message, code)
    if kind == "changed" or code == "no-such-part":
        return Outdated(message, code)
    # Other answers with the status 404 concern the path, or an object that the request refers to.
    if code == "not-found":
        return NotFound(message, code)
    return Failure(message, code)

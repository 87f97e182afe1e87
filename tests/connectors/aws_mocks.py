"""Mocks of AWS on loopback: the services that issue keys, and gates before a store and a broker that verify them.

botocore computes the expected signatures.
"""

import base64
import contextlib
import http.client
import json
import secrets
import socket
import ssl
import struct
import threading
import time
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BufferedIOBase
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from object_store import Answer, Store

REGION = "eu-west-1"
ROLE = "arn:aws:iam::123456789012:role/millstream"
ROLES_PATH = "/latest/meta-data/iam/security-credentials/"


class Keys(NamedTuple):
    secret: str
    token: str
    expires: float
    # The service or the action that has issued them.
    source: str


def signature(request: Any, secret: str, service: str, timestamp: str) -> str:
    signer = (S3SigV4Auth if service == "s3" else SigV4Auth)(Credentials("", secret), service, REGION)
    request.context["timestamp"] = timestamp
    return str(signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request))


def error(status: int, code: str, token: str = "") -> Answer:
    """S3 quotes the token in its errors."""
    return status, [], f"<Error><Code>{code}</Code><Token-0>{token}</Token-0></Error>".encode()


class Aws(ThreadingHTTPServer):
    """IMDSv2, STS, the agent of Pod Identity, and S3, on one port. Use it with `with`."""

    def __init__(self, store: Store, seconds: float = 3600, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), AwsHandler)
        self.store = store
        self.seconds = seconds
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.keys: dict[str, Keys] = {}
        # The ids of the keys that were accepted.
        self.used: set[str] = set()
        self.refusals: list[str] = []
        self.connections = 0
        self.issues = True
        # Seconds before each of the first bytes of the next body.
        self.pauses: list[float] = []
        self.token_file = store.directory / f"identity-{self.server_port}" / "token"
        self.token_file.parent.mkdir(exist_ok=True)
        self.token_file.write_text("first")
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def variables(self) -> dict[str, str]:
        """Returns the variables that send every source of credentials, and S3, to this mock."""
        return {
            "AWS_REGION": REGION,
            "AWS_ENDPOINT_URL": self.url,
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": self.url,
            "AWS_ROLE_ARN": ROLE,
            "AWS_WEB_IDENTITY_TOKEN_FILE": str(self.token_file),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{self.url}/v1/credentials",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(self.token_file),
            "AWS_SHARED_CREDENTIALS_FILE": str(self.token_file.with_name("credentials")),
        }

    def issue(self, source: str) -> Answer:
        if not self.issues:
            return error(503, "ServiceUnavailable")
        name = f"ASIA{secrets.token_hex(8)}"
        keys = Keys(secrets.token_hex(20), f"{secrets.token_hex(40)}+/=", time.time() + self.seconds, source)
        self.keys[name] = keys
        end = datetime.fromtimestamp(keys.expires, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        fields = {"AccessKeyId": name, "SecretAccessKey": keys.secret, "Expiration": end}
        if source in ("instance", "container"):
            return 200, [], json.dumps(fields | {"Token": keys.token}).encode()
        xml = "".join(f"<{key}>{value}</{key}>\n" for key, value in (fields | {"SessionToken": keys.token}).items())
        return 200, [], f"<{source}Result><Credentials>{xml}</Credentials></{source}Result>".encode()

    def refusal(self, request: Any, service: str, fields: dict[str, str]) -> str | None:
        """`fields` have the names of a presigned URL, without X-Amz-."""
        name, _, scope = fields["Credential"].partition("/")
        keys = self.keys.get(name)
        if not keys or keys.token != fields["Security-Token"]:
            code = "InvalidAccessKeyId"
        elif scope != f"{fields['Date'][:8]}/{REGION}/{service}/aws4_request":
            code = "AuthorizationHeaderMalformed"
        elif fields["Signature"] != signature(request, keys.secret, service, fields["Date"]):
            code = "SignatureDoesNotMatch"
        elif keys.expires < time.time():
            code = "ExpiredToken"
        else:
            self.used.add(name)
            return None
        self.refusals.append(code)
        return code


class AwsHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Aws

    def handle(self) -> None:
        self.server.connections += 1
        with contextlib.suppress(OSError):
            super().handle()

    def respond(self) -> None:
        status, headers, content = self.answer(self.rfile.read(int(self.headers.get("content-length", 0))))
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("connection", "content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        while self.server.pauses:
            time.sleep(self.server.pauses.pop())
            self.wfile.write(content[:1])
            content = content[1:]
        self.wfile.write(b"" if self.command == "HEAD" else content)

    do_GET = do_PUT = do_HEAD = do_DELETE = do_POST = respond

    def answer(self, body: bytes) -> Answer:
        aws = self.server
        if self.path.startswith("/latest/"):
            return self.metadata()
        if self.path == "/v1/credentials":
            is_pod = self.headers["authorization"] == aws.token_file.read_text()
            return aws.issue("container") if is_pod else error(403, "AccessDenied")
        if self.command != "POST":
            return self.verify("s3", body) or self.forward(body)
        form = dict(parse_qsl(body.decode()))
        if form["Action"] == "AssumeRole":
            return self.verify("sts", body) or aws.issue("AssumeRole")
        is_trusted = (form["RoleArn"], form["WebIdentityToken"]) == (ROLE, aws.token_file.read_text())
        return aws.issue(form["Action"]) if is_trusted else error(403, "AccessDenied", form["WebIdentityToken"])

    def metadata(self) -> Answer:
        if (self.command, self.path) == ("PUT", "/latest/api/token"):
            return (200, [], b"session") if self.headers["x-aws-ec2-metadata-token-ttl-seconds"] else (400, [], b"")
        if self.headers["x-aws-ec2-metadata-token"] != "session":
            return 401, [], b""
        if self.path == ROLES_PATH:
            return 200, [], b"millstream"
        return self.server.issue("instance") if self.path == f"{ROLES_PATH}millstream" else (404, [], b"")

    def verify(self, service: str, body: bytes) -> Answer | None:
        fields = dict(part.strip(",").split("=") for part in self.headers["authorization"].split()[1:])
        fields |= {name: self.headers[f"x-amz-{name}"] for name in ("Date", "Security-Token")}
        signed = {name: self.headers[name] for name in fields["SignedHeaders"].split(";")}
        if any(name.lower().startswith("x-amz-") and name.lower() not in signed for name in self.headers):
            return error(403, "AccessDenied")
        code = self.server.refusal(AWSRequest(self.command, self.server.url + self.path, signed, body), service, fields)
        return error(400 if code == "ExpiredToken" else 403, code, fields["Security-Token"]) if code else None

    def forward(self, body: bytes) -> Answer:
        # AWS demands this in a bucket with Object Lock.
        if self.command == "PUT" and not (self.headers["content-md5"] or self.headers["x-amz-checksum-crc32c"]):
            return error(400, "InvalidRequest")
        store = self.server.store
        own = ("host", "authorization", "expect", "x-amz-security-token")
        headers = {name: value for name, value in self.headers.items() if name.lower() not in own}
        request = AWSRequest(self.command, f"http://127.0.0.1:{store.port}{self.path}", headers, body)
        S3SigV4Auth(Credentials(store.ACCESS_KEY, store.SECRET_KEY), "s3", "us-east-1").add_auth(request)
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", store.port)) as connection:
            connection.request(self.command, self.path, body, dict(request.headers))
            response = connection.getresponse()
            return response.status, response.getheaders(), response.read()


class Msk(ThreadingTCPServer):
    """A listener with IAM access control before a broker that has none. Use it with `with`."""

    daemon_threads = True

    def __init__(self, aws: Aws, broker: str, session_ms: int) -> None:
        super().__init__(("127.0.0.1", 0), MskHandler)
        self.aws = aws
        self.broker_port = int(broker.partition(":")[2])
        self.session_ms = session_ms
        self.address = f"127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def accepts(self, token: bytes) -> bool:
        url = urlsplit(base64.urlsafe_b64decode(token + b"==").decode())
        query = dict(parse_qsl(url.query))
        fields = {name.removeprefix("X-Amz-"): value for name, value in query.items()}
        del query["User-Agent"], query["X-Amz-Signature"]
        request = AWSRequest("GET", f"https://{url.netloc}{url.path}", params=query)
        age = time.time() - datetime.fromisoformat(fields["Date"]).timestamp()
        is_connect = (url.netloc, fields["Action"]) == (f"kafka.{REGION}.amazonaws.com", "kafka-cluster:Connect")
        is_fresh = 0 <= age < int(fields["Expires"]) <= 900
        return is_connect and is_fresh and not self.aws.refusal(request, "kafka-cluster", fields)


def read_frame(stream: BufferedIOBase) -> bytes:
    return stream.read(int.from_bytes(stream.read(4)))


class MskHandler(StreamRequestHandler):
    HANDSHAKE, API_VERSIONS, AUTHENTICATE = 17, 18, 36
    server: Msk
    session_end = 0.0

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker:
            answers = broker.makefile("rb")
            while frame := read_frame(self.rfile):
                key, version, correlation = struct.unpack(">hh4s", frame[:8])
                if key == self.HANDSHAKE and frame.endswith(b"OAUTHBEARER"):
                    answer = correlation + struct.pack(">hih", 0, 1, 11) + b"OAUTHBEARER"
                elif key == self.AUTHENTICATE:
                    answer = correlation + self.authenticate(frame, version)
                elif key == self.API_VERSIONS or time.time() < self.session_end:
                    broker.sendall(len(frame).to_bytes(4) + frame)
                    answer = read_frame(answers)
                else:
                    return
                self.wfile.write(len(answer).to_bytes(4) + answer)

    def authenticate(self, frame: bytes, version: int) -> bytes:
        code = 0 if self.server.accepts(frame.partition(b"auth=Bearer ")[2].partition(b"\1")[0]) else 58
        self.session_end = 0 if code else time.time() + self.server.session_ms / 1000
        if version >= 2:
            return struct.pack(">bhbbqb", 0, code, 0, 1, self.server.session_ms, 0)
        return struct.pack(">hhiq", code, -1, 0, self.server.session_ms)

"""A token endpoint for the client `worker` with the secret `worker-secret`, on the port of the first argument.

It prints a line for each token. The tokens have no signature, which Apache Kafka's default validator accepts, and
they expire within seconds.
"""

import base64
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qs

LIFETIME_SECONDS = 8


def part(fields: dict[str, object]) -> str:
    return base64.urlsafe_b64encode(json.dumps(fields).encode()).decode().rstrip("=")


class Issuer(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        is_known = self.headers["Authorization"] == "Basic " + base64.b64encode(b"worker:worker-secret").decode()
        status, answer = 401, json.dumps({"error": "invalid_client"})
        if is_known and form == {"grant_type": ["client_credentials"], "scope": ["kafka"]}:
            now = time.time()
            token = f"{part({'alg': 'none'})}.{part({'sub': 'admin', 'iat': now, 'exp': now + LIFETIME_SECONDS})}."
            status, answer = 200, json.dumps({"access_token": token, "expires_in": LIFETIME_SECONDS})
            print("issued", flush=True)
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer.encode())


HTTPServer(("127.0.0.1", int(sys.argv[1])), Issuer).serve_forever()

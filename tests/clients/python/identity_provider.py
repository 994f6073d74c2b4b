"""identity_provider.py PORT: a JWKS and a token endpoint over HTTPS, with the keys that authentication.sh has made.

It also writes the token to $SECRETS/token, for clients that take one from a callback."""

import base64
import json
import os
import ssl
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

SECRETS = Path(os.environ["SECRETS"])
KEY = SECRETS / "localhost.key"
LIFETIME_SECONDS = 3600


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def key_set():
    modulus = subprocess.check_output(["openssl", "rsa", "-in", KEY, "-noout", "-modulus"], text=True).split("=")[1]
    return {"keys": [{"kty": "RSA", "kid": "one", "use": "sig", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}]}


def token():
    now = int(time.time())
    claims = {"sub": "alice", "iss": "provider", "aud": "kafka", "iat": now, "exp": now + LIFETIME_SECONDS}
    message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one"}, claims))
    signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", KEY], input=message.encode())
    return f"{message}.{encode(signature)}"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(200, key_set())

    def do_POST(self):
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        expected = base64.b64encode(f"alice:{os.environ['PASSWORD']}".encode()).decode()
        if self.headers["Authorization"] == f"Basic {expected}" and form["grant_type"] == ["client_credentials"]:
            self.respond(200, {"access_token": token(), "expires_in": LIFETIME_SECONDS})
        else:
            self.respond(401, {"error": "invalid_client"})

    def respond(self, status, document):
        body = json.dumps(document).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


(SECRETS / "token").write_text(token())
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(SECRETS / "localhost.pem", KEY)
server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()

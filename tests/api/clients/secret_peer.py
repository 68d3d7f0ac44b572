"""An identity provider, webhook and registry on loopback, whose errors quote the request."""

import http.server
import json
import ssl
import threading
import time
import urllib.parse

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

from secret_marks import INPUTS, STORED_MARK, mark, values

KEY = rsa.generate_private_key(65537, 2048)
requests: list[str] = []


def id_token(**more: str) -> str:
    claims = {"iss": URL, "aud": "berth", "sub": "ada", "groups": ["staff"], "iat": int(time.time()), "exp": int(time.time()) + 3600}
    token = jwt.encode(claims | more, KEY, "RS256", {"kid": "1"})
    values.add(token[-32:])
    return token


def callback(location: str, code: str) -> str:
    """Returns the query with which a browser comes back from this authorization URL. The code carries the nonce."""
    query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(location).query))
    return urllib.parse.urlencode({"state": query["state"], "code": f"{mark(code)}.{query['nonce']}"})


class Peer(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        request = f"{self.path} {self.headers.get('authorization')} {body}"
        requests.append(request)
        endpoints = {f"{name}_endpoint": f"{URL}/{name}" for name in ("authorization", "token", "userinfo")}
        pages: dict[str, dict] = {
            "/.well-known/openid-configuration": {"issuer": URL, "jwks_uri": f"{URL}/keys"} | endpoints,
            "/keys": {"keys": [jwt.algorithms.RSAAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "1", "alg": "RS256"}]},
            "/userinfo": {"sub": "ada", "groups": ["staff"]},
            f"/{mark('alarm')}": {},
            "/topic": {},
            f"/{STORED_MARK}": {"hookStatus": "FAILED"},
        }
        code, _, nonce = dict(urllib.parse.parse_qsl(body)).get("code", "").partition(".")
        if code == mark("good"):
            tokens = {"access_token": mark("access"), "refresh_token": mark("refresh"), "id_token": id_token(nonce=nonce)}
            pages["/token"] = tokens | {"token_type": "Bearer", "expires_in": 3600}
        error = {"error": "invalid_grant", "error_description": request, "errors": [{"code": "UNKNOWN", "message": request}]}
        text = json.dumps(pages.get(self.path, error)).encode()
        self.send_response(200 if self.path in pages else 401 if self.path == "/v2/" else 400)
        self.send_header("www-authenticate", 'Basic realm="test"')
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else text)

    do_POST = do_HEAD = do_PUT = do_GET

    def log_message(self, *_: object) -> None:
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Peer)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(INPUTS / "cert.pem", INPUTS / "key.pem")
server.socket = context.wrap_socket(server.socket, server_side=True)
HOST = f"127.0.0.1:{server.server_port}"
URL = f"https://{HOST}"
threading.Thread(target=server.serve_forever, daemon=True).start()

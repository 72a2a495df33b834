"""An OIDC issuer that signs any claims. The console's tests have a real one."""

import json
import subprocess
import sys
import time
from base64 import urlsafe_b64encode
from contextlib import contextmanager

from servers import BASE_PORT, Daemon, call

PORT = BASE_PORT + 40
URL = f"http://127.0.0.1:{PORT}"


def encode(data):
    return urlsafe_b64encode(data).decode().rstrip("=")


@contextmanager
def running(folder):
    key, path = folder / "key", ".well-known/openid-configuration"
    call("openssl", "genrsa", "-out", key, 2048)
    modulus = bytes.fromhex(call("openssl", "rsa", "-in", key, "-noout", "-modulus").removeprefix("Modulus="))
    keys = [{"kty": "RSA", "n": encode(modulus), "e": "AQAB"}]
    (folder / path).parent.mkdir()
    (folder / path).write_text(json.dumps({"issuer": URL, "jwks_uri": f"{URL}/{path}", "keys": keys}))

    def sign(claims):
        parts = {"alg": "RS256"}, {"iss": URL, "aud": "raftduck", "exp": int(time.time()) + 600} | claims
        message = ".".join(encode(json.dumps(part).encode()) for part in parts)
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", key], input=message.encode())
        return f"{message}.{encode(signature)}"

    with Daemon(folder, PORT, [sys.executable, "-m", "http.server", "--bind=127.0.0.1", PORT]):
        yield sign

"""The AWS CLI and boto3 get temporary credentials, and renew them unaided. scripts/s3-test runs this in its own network."""

import base64
import http.server
import json
import os
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

GATEWAY, KEY, ISSUER = os.environ["AWS_ENDPOINT_URL"], os.environ["AWS_ACCESS_KEY_ID"], "http://127.0.0.1:9200"
ROLE, SECONDS = f"arn:aws:iam::0:role/{KEY}", 5
signing_key = rsa.generate_private_key(65537, 2048)
failures = [503]  # what the issuer answers first


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer(http.server.BaseHTTPRequestHandler):
    def answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        key = {"kty": "RSA", "e": "AQAB", "n": encode(signing_key.public_key().public_numbers().n.to_bytes(256))}
        self.answer(failures.pop() if failures else 200, json.dumps({"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys", "keys": [key]}).encode())

    def do_POST(self) -> None:
        """No setting shortens the credentials of a web identity. So its calls come through here, and ask for a few seconds."""
        form = self.rfile.read(int(self.headers["Content-Length"])) + f"&DurationSeconds={SECONDS}".encode()
        try:
            self.answer(200, urllib.request.urlopen(GATEWAY, form).read())
        except urllib.error.HTTPError as refusal:
            self.answer(refusal.code, refusal.read())


def write_token() -> None:
    claims = {"iss": ISSUER, "aud": ["dfs"], "sub": "job", "exp": int(time.time()) + 600}
    text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    Path("token").write_text(f"{text}.{encode(signing_key.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}\n")


def trust(*flags: str) -> None:
    subprocess.run(["dfs", "--masters", Path("data/masters").read_text().strip(), "s3", "key", "trust", KEY, "--subject", "job", *flags], check=True)


def refuses(code: str, session: boto3.Session) -> None:
    try:
        session.client("s3").list_objects_v2(Bucket="tables")
    except ClientError as refusal:
        assert refusal.response["Error"]["Code"] == code, refusal
    else:
        raise AssertionError(f"want {code}")


def outlasts_its_credentials(name: str) -> None:
    """One client of boto3, and one process of the CLI, work for longer than their first credentials."""
    session = boto3.Session()
    s3, credentials = session.client("s3"), session.get_credentials()
    s3.put_object(Bucket="tables", Key=name, Body=b"first")
    assert credentials
    first = credentials.get_frozen_credentials()
    with subprocess.Popen(["aws", "s3", "cp", "-", f"s3://tables/{name}-cli"], stdin=subprocess.PIPE) as cli:
        assert cli.stdin
        cli.stdin.write(bytes(17 << 20))  # this returns when the upload has begun
        time.sleep(2 * SECONDS)
        cli.stdin.write(bytes(1 << 20))
    assert cli.returncode == 0 and Path(f"mount/tables/{name}-cli").stat().st_size == 18 << 20
    refuses("ExpiredToken", boto3.Session(first.access_key, first.secret_key, first.token))
    assert s3.get_object(Bucket="tables", Key=name)["Body"].read() == b"first"
    for client in s3, session.client("s3", config=Config(signature_version="s3v4")):
        assert urllib.request.urlopen(client.generate_presigned_url("get_object", {"Bucket": "tables", "Key": name})).read() == b"first"


threading.Thread(target=http.server.ThreadingHTTPServer(("127.0.0.1", 9200), Issuer).serve_forever, daemon=True).start()
policy = json.dumps({"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::web/*"}]})
part = json.loads(subprocess.check_output(["aws", "sts", "assume-role", "--role-arn", ROLE, "--role-session-name", "job", "--policy", policy]))["Credentials"]
limited = boto3.Session(part["AccessKeyId"], part["SecretAccessKey"], part["SessionToken"])
limited.client("s3").list_objects_v2(Bucket="web")
refuses("AccessDenied", limited)

# Without parameter_validation, clients ask for at least 15 minutes. A file named config would keep MinIO from starting.
Path("aws-config").write_text(f"""[default]
parameter_validation = false
aws_access_key_id = {os.environ.pop("AWS_ACCESS_KEY_ID")}
aws_secret_access_key = {os.environ.pop("AWS_SECRET_ACCESS_KEY")}
[profile job]
parameter_validation = false
source_profile = default
role_arn = {ROLE}
duration_seconds = {SECONDS}
""")
os.environ.update(AWS_CONFIG_FILE="aws-config", AWS_PROFILE="job")
outlasts_its_credentials("role")

# From here on, no secret is left: only the variables that 'dfs s3 key trust' prints.
for name in "AWS_CONFIG_FILE", "AWS_PROFILE", "AWS_DEFAULT_REGION":
    del os.environ[name]
os.environ.update(AWS_ROLE_ARN=ROLE, AWS_WEB_IDENTITY_TOKEN_FILE="token")
write_token()
refuses("AccessDenied", boto3.Session())
trust("--issuer", ISSUER, "--audience", "dfs")
lasting = boto3.Session()
lasting.client("s3").list_objects_v2(Bucket="tables")  # boto3 repeats the call for which the issuer has failed
assert not failures
signing_key = rsa.generate_private_key(65537, 2048)
write_token()
os.environ["AWS_ENDPOINT_URL_STS"] = ISSUER
outlasts_its_credentials("web")
del os.environ["AWS_ENDPOINT_URL_STS"]
assert b"assumed-role" in subprocess.check_output(["aws", "sts", "get-caller-identity"])
subprocess.run(["aws", "s3", "ls", "s3://tables"], check=True)
trust("--remove")
refuses("InvalidToken", lasting)

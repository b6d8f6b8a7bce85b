"""A receiver of webhooks, and the checks of what it has got.

receive PORT FILE    appends each post to FILE, as a line of JSON
compare OURS THEIRS  fails unless dfs has posted what MinIO has
lacks FILE           prints the keys of the standard input that no post of FILE announces, and fails if there are any
"""
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

# These have other values, as docs/manual/s3-minio.md says. They must be there all the same.
OTHER_VALUES = set(
    """eventTime sequencer versionId principalId sourceIPAddress host userAgent
    x-amz-id-2 x-amz-request-id x-minio-deployment-id x-minio-origin-endpoint""".split()
)


def receive(port: int, path: str) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            post = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            post["headers"] = [self.headers["Authorization"], self.headers["Content-Type"]]
            time.sleep(0.02)  # so that a kill meets a backlog
            with open(path, "a") as file:
                print(json.dumps(post), file=file)
            self.send_response(200)
            self.end_headers()

    HTTPServer(("127.0.0.1", port), Handler).serve_forever()


def posts(path: str) -> list[Any]:
    with open(path) as file:
        return [json.loads(line) for line in file]


def shape(value: Any) -> Any:
    if isinstance(value, list):
        return [shape(x) for x in value]
    if isinstance(value, dict):
        return {name: type(x).__name__ if name in OTHER_VALUES else shape(x) for name, x in value.items()}
    return value


def comparable(path: str) -> list[str]:
    lines = []
    for post in posts(path):
        post["Records"][0]["responseElements"].pop("content-length", None)  # of the answer to the S3 client; only some of MinIO's have it
        about = post["Records"][0]["s3"]["object"]
        if "eTag" in about:
            about.setdefault("size", 0)  # MinIO leaves 0 out
        if about.get("versionId") == "null":  # MinIO gives this to folders, even without versioning
            del about["versionId"]
        lines.append(json.dumps(shape(post), sort_keys=True))
    return sorted(lines)  # MinIO posts in no order


def compare(ours: str, theirs: str) -> None:
    a, b = comparable(ours), comparable(theirs)
    if a != b:
        sys.exit("\n".join([f"only dfs: {x}" for x in a if x not in b] + [f"only MinIO: {x}" for x in b if x not in a] + [f"{len(a)} and {len(b)} posts"]))
    print(f"{len(a)} posts are the same")


def lacks(path: str) -> None:
    announced = [post["Key"] for post in posts(path) if post["EventName"].startswith("s3:ObjectCreated:")]
    keys = set(sys.stdin.read().splitlines())
    missing = keys - set(announced)
    print(f"{len(keys)} objects, {len(missing)} unannounced, {len(announced) - len(set(announced))} repeats", *sorted(missing)[:3])
    sys.exit(bool(missing) or not keys)


match sys.argv[1:]:
    case ["receive", port, path]:
        receive(int(port), path)
    case ["compare", ours, theirs]:
        compare(ours, theirs)
    case ["lacks", path]:
        lacks(path)
    case _:
        sys.exit(__doc__)

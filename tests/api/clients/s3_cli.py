"""`aws s3` with its defaults, over HTTP or TLS."""

import os
import pathlib
import ssl
import subprocess
import sys
import tempfile
import urllib.request

AWS = [sys.executable, os.path.join(os.path.dirname(sys.executable), "aws")]
scratch = tempfile.TemporaryDirectory()
folder = pathlib.Path(scratch.name)


def aws(line):
    done = subprocess.run([*AWS, "s3", *line.split()], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    return done.stdout


# The large one goes up in two parts, is copied in two parts, and comes down in two ranges.
files = {"app.env": b"A=confidential\n", "empty": b"", "deep/a b+c%é.txt": b"odd", "large": b"confidential" + os.urandom(9 << 20)}
for name, content in files.items():
    (folder / "up" / name).parent.mkdir(parents=True, exist_ok=True)
    (folder / "up" / name).write_bytes(content)
    os.utime(folder / "up" / name, (1e9, 1e9))

aws("mb s3://site")
aws("cp up s3://site/v1 --recursive")
assert aws("sync up s3://site/v1") == "", "nothing has changed"
aws("sync s3://site/v1 s3://site/v2")
aws("cp s3://site/v2 down --recursive")
assert all((folder / "down" / name).read_bytes() == content for name, content in files.items())

trust = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=os.environ.get("AWS_CA_BUNDLE")))
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), trust)
with opener.open(aws("presign s3://site/v1/app.env").strip(), timeout=60) as response:
    assert response.read() == files["app.env"]
    assert response.headers["Content-Security-Policy"] == "sandbox", "the console has the same origin"

aws("rm s3://site/v1 --recursive")
assert aws("ls s3://site").split() == ["PRE", "v2/"]

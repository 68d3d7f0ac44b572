"""Certificates and revocation lists from the `openssl` program."""

import subprocess
import tempfile
from pathlib import Path

WORK = tempfile.TemporaryDirectory()
FOLDER = Path(WORK.name)
(FOLDER / "openssl.cnf").write_text("""
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
default_md = sha256
rand_serial = yes
policy = any
[any]
commonName = supplied
organizationName = optional
[authority]
basicConstraints = critical,CA:TRUE
[client]
extendedKeyUsage = clientAuth
[server]
extendedKeyUsage = serverAuth
subjectAltName = DNS:localhost
""")


def openssl(words: str, *more: str) -> str:
    done = subprocess.run(["openssl", *words.split(), *more], cwd=FOLDER, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def issue(name: str, issuer: str | None = None, kind: str = "client", subject: str = "", years: tuple[int, int] = (2020, 2090)) -> str:
    """Writes NAME.key and NAME.pem, and returns the certificate. It is self-signed if there is no issuer."""
    (FOLDER / "index").write_text("")
    openssl(f"req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -out request -subj", subject or f"/CN={name}")
    signer = f"-cert {issuer}.pem -keyfile {issuer}.key" if issuer else f"-selfsign -keyfile {name}.key"
    dates = f"-startdate {years[0]}0101000000Z -enddate {years[1]}0101000000Z"
    openssl(f"ca -config openssl.cnf -batch -notext -preserveDN {signer} {dates} -extensions {kind} -in request -out {name}.pem")
    return (FOLDER / f"{name}.pem").read_text()


def revoke(issuer: str, *names: str) -> str:
    """Returns a revocation list with only these certificates."""
    (FOLDER / "index").write_text("")
    command = f"ca -config openssl.cnf -cert {issuer}.pem -keyfile {issuer}.key"
    for name in names:
        openssl(f"{command} -revoke {name}.pem")
    return openssl(f"{command} -gencrl -crldays 1")

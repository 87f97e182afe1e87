"""Makes certificates with the command `openssl`."""

import subprocess
from pathlib import Path

AUTHORITY = "basicConstraints=critical,CA:TRUE"
P256 = "ec -pkeyopt ec_paramgen_curve:P-256"


class Certificates:
    """The files NAME.crt and NAME.key in a directory. `root` is an authority."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.make("root", "root", issuer=None, extensions=AUTHORITY)

    def openssl(self, arguments: str) -> None:
        subprocess.run(["openssl", *arguments.split()], cwd=self.directory, check=True, capture_output=True, umask=0o77)

    def make(
        self, name: str, common_name: str, issuer: str | None = "root", extensions: str = "", key: str = P256
    ) -> None:
        """Without extensions, OpenSSL before 3.2 makes version 1. An intermediate issuer is appended to the file."""
        self.openssl(f"req -new -nodes -newkey {key} -subj /CN={common_name} -keyout {name}.key -out {name}.csr")
        options = f"-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial" if issuer else f"-signkey {name}.key"
        if extensions:
            (self.directory / "extensions").write_text(extensions)
            options += " -extfile extensions"
        self.openssl(f"x509 -req -in {name}.csr -days 2 -out {name}.crt {options}")
        if issuer not in (None, "root"):
            self.join(f"{name}.crt", f"{name}.crt", f"{issuer}.crt")

    def join(self, target: str, *parts: str) -> None:
        (self.directory / target).write_text("".join((self.directory / part).read_text() for part in parts))

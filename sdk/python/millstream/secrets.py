"""The secrets that the pipeline grants."""

from ._host import call, host, text


def reveal(name: str) -> bytes:
    """Returns a secret. Each call reads a file, so keep the result."""
    with call(host.secrets.get, text(name)) as secret:
        return bytes(call(secret.reveal))


def reference(name: str) -> str:
    """Returns a text that the host replaces by the secret in the headers of a request."""
    with call(host.secrets.get, text(name)) as secret:
        return str(call(secret.reference))

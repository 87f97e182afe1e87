"""Stands in for the module ssl. The host does TLS, and the grant says which servers it accepts."""

import enum
from types import SimpleNamespace
from typing import Any, NoReturn

from ._errors import NotGranted
from ._sockets import HandshakeFailed, Socket, SSLError

VerifyMode = enum.IntEnum("VerifyMode", "CERT_NONE CERT_OPTIONAL CERT_REQUIRED", start=0)
VerifyFlags = enum.IntFlag("VerifyFlags", "VERIFY_X509_STRICT VERIFY_X509_PARTIAL_CHAIN")
Options = enum.IntFlag("Options", "OP_NO_SSLv2 OP_NO_SSLv3 OP_NO_TLSv1 OP_NO_TLSv1_1 OP_NO_COMPRESSION")
TLSVersion = enum.IntEnum("TLSVersion", "MINIMUM_SUPPORTED TLSv1 TLSv1_1 TLSv1_2 TLSv1_3 MAXIMUM_SUPPORTED")
Purpose = enum.Enum("Purpose", "SERVER_AUTH CLIENT_AUTH")
_Protocol = enum.IntEnum("_Protocol", "PROTOCOL_TLS PROTOCOL_TLS_CLIENT PROTOCOL_TLSv1_2")
for _constants in (VerifyMode, VerifyFlags, Options, _Protocol):
    globals().update(_constants.__members__)

HAS_SNI = True
CertificateError = SSLCertVerificationError = HandshakeFailed


class SSLWantReadError(SSLError):
    """Is never raised: a socket that does not block raises BlockingIOError, also with TLS."""


class SSLWantWriteError(SSLError):
    """Is never raised."""


class SSLObject:
    """Exists for type checks. The host does TLS only on its connections."""


class SSLSocket(Socket):
    """A socket with TLS. The plugin does not see the server's certificate."""

    def connect(self, address: tuple[Any, ...]) -> None:
        super().connect(address)
        self.start_tls()

    def do_handshake(self) -> None:
        """That was done with the connection."""

    def getpeercert(self, binary_form: bool = False) -> NoReturn:
        raise NotGranted("a plugin can't read the certificate of a server: the host checks it")


class SSLContext:
    """Takes the usual settings, which have no effect. It refuses certificates, as the host would not use them."""

    check_hostname = True
    verify_mode = VerifyMode.CERT_REQUIRED
    verify_flags = VerifyFlags(0)
    options = Options(0)
    minimum_version = TLSVersion.TLSv1_2
    maximum_version = TLSVersion.MAXIMUM_SUPPORTED

    def __init__(self, protocol: int | None = None) -> None:
        self.protocol = protocol

    def load_default_certs(self, purpose: object = None) -> None:
        """The host has the authorities."""

    def set_ciphers(self, ciphers: str) -> None:
        """The host chooses them."""

    def load_verify_locations(self, *_: object, **__: object) -> NoReturn:
        raise NotGranted('the host does TLS: name the authority in the grant, as "tls://HOST:PORT?sslrootcert=SECRET"')

    def load_cert_chain(self, *_: object, **__: object) -> NoReturn:
        raise NotGranted(
            'the host does TLS: name the certificate in the grant, as "tls://HOST:PORT?sslcert=SECRET&sslkey=SECRET"'
        )

    def wrap_socket(self, sock: Socket, *_: object, **__: object) -> SSLSocket:
        wrapped = SSLSocket()
        sock.move_to(wrapped)
        if wrapped._connection is not None:
            try:
                wrapped.start_tls()
            except BaseException:
                wrapped.close()
                raise
        return wrapped


def create_default_context(
    purpose: object = None, *, cafile: object = None, capath: object = None, cadata: object = None
) -> SSLContext:
    context = SSLContext()
    if cafile or capath or cadata:
        context.load_verify_locations()
    return context


def get_default_verify_paths() -> SimpleNamespace:
    return SimpleNamespace(cafile=None, capath=None)


def adapt_scramp(module: Any) -> None:
    """Gives pg8000's SCRAM the hash of the server's certificate, which it would compute from the certificate."""
    init = module.ScramClient.__init__

    def with_hash(self: object, *arguments: object, channel_binding: Any = None, **options: object) -> None:
        if channel_binding and isinstance(channel_binding[1], SSLSocket):
            found = channel_binding[1].certificate_hash()
            channel_binding = found and ("tls-server-end-point", found)
        if channel_binding:
            options["channel_binding"] = channel_binding
        init(self, *arguments, **options)

    module.ScramClient.__init__ = with_hash

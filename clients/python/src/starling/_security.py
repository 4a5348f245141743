"""Whom a client trusts, how it logs in, and to which URLs it may send its secret."""

import base64
import ipaddress
import os
import re
import shlex
import ssl
from urllib.parse import urlsplit

from starling._errors import InvalidRequest

File = str | os.PathLike[str]
# What a node says in the handshake when it refuses the client's certificate.
REFUSING_ALERT = re.compile(r"ALERT_(\w*CERTIFICATE\w*|UNKNOWN_CA|DECRYPT_ERROR)")


class Security:
    """The checked security options of a client. It has no `repr` of its own, so that no log shows a secret."""

    def __init__(
        self,
        authority_file: File | None,
        certificate_file: File | None,
        key_file: File | None,
        user: str | None,
        password: str | None,
        token: str | None,
    ) -> None:
        if (certificate_file is None) != (key_file is None):
            raise InvalidRequest("certificate_file and key_file belong together: give both")
        self.headers = _login_headers(user, password, token)
        self._tls = None
        if authority_file is not None or certificate_file is not None:
            self._tls = _tls_context(authority_file, certificate_file, key_file)

    @property
    def default_scheme(self) -> str:
        return "https" if self._tls or self.headers else "http"

    def check_url(self, url: str) -> None:
        parts = urlsplit(url)
        if parts.scheme == "http" and self._tls:
            raise InvalidRequest(f"{url} would not use the certificates: write https://")
        if parts.scheme == "http" and self.headers and not _is_loopback(parts.hostname or ""):
            raise InvalidRequest(f"{url} would get the password or token in plain text: write https://")

    def verify(self, has_own_http: bool) -> ssl.SSLContext | bool:
        """The option `verify` of httpx."""
        if has_own_http and self._tls:
            raise InvalidRequest("your own `http` client would not use the certificate files: configure TLS in it")
        return self._tls or True


def refusal_in(error: BaseException | None) -> str | None:
    """Says which side has refused the other's certificate, if that is the cause of the error."""
    while error is not None:
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"its certificate is not trusted ({error.verify_message}): check authority_file and the host name"
        if isinstance(error, ssl.SSLError) and (alert := REFUSING_ALERT.search(str(error))):
            return f"it refuses the client's certificate ({alert[1]}): check certificate_file"
        # httpcore keeps the cause among its arguments. `__context__` may be an unrelated error that the caller handles.
        error = error.__cause__ or next((cause for cause in error.args if isinstance(cause, BaseException)), None)
    return None


def _login_headers(user: str | None, password: str | None, token: str | None) -> dict[bytes, bytes]:
    if (user is None) != (password is None) or (user is not None and token is not None):
        raise InvalidRequest("give either user and password, or a token")
    if user is not None:
        if ":" in user:
            raise InvalidRequest("the name of a user has no `:`")
        return {b"authorization": b"Basic " + base64.b64encode(f"{user}:{password}".encode(errors="replace"))}
    if token is None:
        return {}
    # A token that was read from a file usually ends with a line break.
    if not re.fullmatch(r"[!-~]+", token.strip()):
        raise InvalidRequest("the token is empty, or has characters that no token has: copy it again")
    return {b"authorization": b"Bearer " + token.strip().encode()}


def _tls_context(authority: File | None, certificate: File | None, key: File | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if authority is None:
            context.load_default_certs()
        else:
            context.load_verify_locations(authority)
    except OSError as error:
        raise InvalidRequest(f"cannot use authority_file ({error}): give the path of a PEM certificate") from None
    try:
        if certificate is not None and key is not None:
            _refuse_loose_mode(key)
            # Without a password, OpenSSL would ask the terminal for that of an encrypted key.
            context.load_cert_chain(certificate, key, password=b"")
    except OSError as error:
        # The error's own text has the path, which may be a key that was passed by mistake.
        advice = "give the paths of a PEM certificate and of its unencrypted key"
        raise InvalidRequest(f"cannot use certificate_file and key_file ({error.strerror}): {advice}") from None
    return context


def _refuse_loose_mode(key: File) -> None:
    """The group may read a file of root, as Kubernetes mounts secrets. Windows has no such modes."""
    if os.name != "posix":
        return
    status = os.stat(key)
    if status.st_mode & (0o007 if status.st_uid == 0 and os.geteuid() != 0 else 0o077):
        raise InvalidRequest(f"key_file is open to other users: run `chmod 600 {shlex.quote(os.fspath(key))}`")


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"

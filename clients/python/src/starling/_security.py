"""Which CAs a client trusts, how it authenticates, and to which URLs it may send its secret."""

import base64
import inspect
import ipaddress
import os
import re
import ssl
from collections.abc import Awaitable, Callable
from urllib.parse import urlsplit

import certifi

from starling._errors import InvalidRequest, Unavailable
from starling._files import File, Renewed, absolute, read_secret, refuse_loose_mode
from starling._steps import AwaitToken, Steps

Token = str | Callable[[], str | Awaitable[str]]
# The TLS alerts with which a node refuses the client's certificate.
REFUSING_ALERT = re.compile(r"ALERT_(\w*CERTIFICATE\w*|UNKNOWN_CA|DECRYPT_ERROR)")


class Security:
    """The checked security options of a client. It has no `repr` of its own, so that no log shows a secret."""

    def __init__(
        self,
        *,
        authority_file: File | None,
        certificate_file: File | None,
        key_file: File | None,
        user: str | None,
        password: str | None,
        password_file: File | None,
        token: Token | None,
        token_file: File | None,
        has_own_http: bool,
    ) -> None:
        if (certificate_file is None) != (key_file is None):
            raise InvalidRequest("certificate_file and key_file belong together: give both")
        self._login = _login_of(user, password, absolute(password_file), token, absolute(token_file))
        files = [absolute(file) for file in (authority_file, certificate_file, key_file)]
        self._has_tls_files = any(files)
        self._tls = Renewed([file for file in files if file], lambda: _tls_context(*files)) if any(files) else None
        if has_own_http and self._has_tls_files:
            raise InvalidRequest("your own `http` client would not use the certificate files: configure TLS in it")

    @property
    def default_scheme(self) -> str:
        return "https" if self._has_tls_files or self._login else "http"

    def check_url(self, url: str) -> None:
        parts = urlsplit(url)
        if parts.scheme == "http" and self._has_tls_files:
            raise InvalidRequest(f"{url} would not use the certificates: write https://")
        if parts.scheme == "http" and self._login and not _is_loopback(parts.hostname or ""):
            raise InvalidRequest(f"{url} would get the password or token in plain text: write https://")

    def tls(self) -> ssl.SSLContext:
        """The TLS context. It stays the same object until a certificate file changes."""
        # Load the system's CAs only on first use: that is slow, and a client without https:// does not need them.
        self._tls = self._tls or Renewed([], lambda: _tls_context(None, None, None))
        return self._tls.current()

    def login_headers(self, seconds: float) -> Steps[list[tuple[bytes, bytes]]]:
        """The headers with the current credentials. An async token callback may take `seconds`."""
        if self._login is None:
            return []
        login = self._login()
        if inspect.isawaitable(login):
            step = AwaitToken(login, seconds)
            if (token := (yield step)) is step:
                raise Unavailable("the `token` function did not return before the deadline. Nothing was done.")
            login = _bearer(token)
        return [(b"authorization", login)]


def refusal_in(error: BaseException | None) -> str | None:
    """Says which side has refused the other's certificate, if that is the cause of the error."""
    while error is not None:
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"its certificate is not trusted ({error.verify_message}): check authority_file and the host name"
        if isinstance(error, ssl.SSLError) and (alert := REFUSING_ALERT.search(str(error))):
            return f"it refuses the client's certificate ({alert[1]}): check certificate_file"
        # httpcore keeps the cause among the error's arguments. Do not follow `__context__`, which may be an unrelated
        # error that the caller is handling.
        error = error.__cause__ or next((cause for cause in error.args if isinstance(cause, BaseException)), None)
    return None


def _login_of(
    user: str | None, password: str | None, password_file: File | None, token: Token | None, token_file: File | None
) -> Callable[[], bytes | Awaitable[str]] | None:
    """A function that returns the header Authorization, or a token that has to be awaited."""
    secrets = sum(secret is not None for secret in (password, password_file, token, token_file))
    if secrets > 1 or (user is None) != (password is None and password_file is None):
        raise InvalidRequest("give either user and password (or password_file), or a token (or token_file)")
    if user is not None and ":" in user:
        raise InvalidRequest("the name of a user has no `:`")
    if password_file is not None:
        return Renewed([password_file], lambda: _basic(user, read_secret(password_file, "password_file"))).current
    if token_file is not None:
        return Renewed([token_file], lambda: _bearer(read_secret(token_file, "token_file"))).current
    if callable(token):
        return lambda: result if inspect.isawaitable(result := token()) else _bearer(result)
    if not secrets:
        return None
    header = _bearer(token) if password is None else _basic(user, password)
    return lambda: header


def _basic(user: str | None, password: str) -> bytes:
    return b"Basic " + base64.b64encode(f"{user}:{password}".encode(errors="replace"))


def _bearer(token: object) -> bytes:
    if not isinstance(token, str):
        raise InvalidRequest(f"a token is a str, not {type(token).__name__}")
    # A token that was read from a file usually ends with a line break.
    if not re.fullmatch(r"[!-~]+", token.strip()):
        raise InvalidRequest("the token is empty, or has characters that no token has: copy it again")
    return b"Bearer " + token.strip().encode()


def _tls_context(authority: File | None, certificate: File | None, key: File | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Allow an intermediate CA as a trust anchor. Trusting its root would also admit the certificates of other services.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        if authority is None:
            _load_system_cas(context)
        else:
            context.load_verify_locations(authority)
    except OSError as error:
        raise InvalidRequest(f"cannot use authority_file ({error}): give the path of a PEM certificate") from None
    try:
        if certificate is not None and key is not None:
            refuse_loose_mode(key, "key_file")
            # Pass an empty password, or OpenSSL would prompt on the terminal if the key is encrypted.
            context.load_cert_chain(certificate, key, password=b"")
    except OSError as error:
        # Omit the error's own text. It contains the path, which may be a key that was passed by mistake.
        advice = "give the paths of a PEM certificate and of its unencrypted key"
        raise InvalidRequest(f"cannot use certificate_file and key_file ({error.strerror}): {advice}") from None
    return context


def _load_system_cas(context: ssl.SSLContext) -> None:
    """Loads the system's CAs, or certifi's if OpenSSL finds none, as in small images and some macOS builds."""
    context.load_default_certs()
    directory = ssl.get_default_verify_paths().capath
    if not context.cert_store_stats()["x509"] and not (directory and os.listdir(directory)):
        context.load_verify_locations(certifi.where())


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"

"""Files with credentials: who may read them, and reading them again after a renewal."""

import logging
import math
import os
import re
import shlex
import stat
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

from starling._errors import InvalidRequest

File = str | os.PathLike[str]
T = TypeVar("T")

# A longer file with a token or password is refused.
MAX_SECRET_BYTES = 1 << 20
# Unusable files are read again after this time even if they have not changed, because the cause may be elsewhere.
RETRY_SECONDS = 1.0
# File times advance in steps, so a file that is younger than this may change again without showing it.
SETTLE_NANOSECONDS = 20_000_000


class Renewed(Generic[T]):
    """What `load` makes of some files. It is loaded again when one of the files has changed."""

    def __init__(self, files: Sequence[File], load: Callable[[], T]) -> None:
        self._files, self._load = files, load
        self._loaded = (self._versions(), load(), math.inf)

    def current(self) -> T:
        """Keeps the previous value while the files are unusable, as they are between a new certificate and its key."""
        versions, (loaded_versions, value, retry_at) = self._versions(), self._loaded
        if versions != loaded_versions or time.monotonic() > retry_at:
            try:
                value, retry_at = self._load(), math.inf
            except InvalidRequest as error:
                logging.getLogger("starling").warning("the previous credentials stay in use: %s", error)
                retry_at = time.monotonic() + RETRY_SECONDS
            # One assignment, so that threads need no lock.
            self._loaded = (versions, value, retry_at)
        return value

    def _versions(self) -> list[object]:
        return [_version_of(file) for file in self._files]


def absolute(file: File | None) -> Path | None:
    """The application may change its directory. Symbolic links stay, because Kubernetes renews by swapping one."""
    return None if file is None else Path(file).absolute()


def read_secret(file: File, option: str) -> str:
    """The one line of the file that is not blank."""
    try:
        refuse_loose_mode(file, option)
        with open(file, "rb") as opened:
            content = opened.read(MAX_SECRET_BYTES + 1)
    except OSError as error:
        # The error's own text has the path, which may be a secret that was passed by mistake.
        raise InvalidRequest(f"cannot read {option} ({error.strerror}): give the path of a file") from None
    lines = [line for line in re.split(r"[\r\n]", content.decode("utf-8-sig", errors="replace")) if line.strip()]
    if len(content) > MAX_SECRET_BYTES or len(lines) != 1 or re.search(r"[\0\ufffd]|\s$", lines[0]):
        raise InvalidRequest(f"{option} must be one line of UTF-8, of at most 1 MiB and without a space at its end")
    return lines[0]


def refuse_loose_mode(file: File, option: str) -> None:
    """The group may read a file of root. A container's read-only mount may have any mode. Windows has no modes."""
    if os.name != "posix":
        return
    status = os.stat(file)
    forbidden = 0o007 if status.st_uid == 0 and os.geteuid() != 0 else 0o077
    if status.st_mode & forbidden and not _is_on_read_only_mount(file):
        advice = f"run `chmod 600 {shlex.quote(os.fspath(file))}`, or mount it read-only in a container"
        raise InvalidRequest(f"{option} is open to other users: {advice}")


def _version_of(file: File) -> object:
    try:
        status = os.stat(file)
    except OSError:
        return None
    # A pipe can be read only once.
    if not stat.S_ISREG(status.st_mode):
        return None
    if abs(time.time_ns() - status.st_ctime_ns) < SETTLE_NANOSECONDS:
        return object()
    return (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


def _is_on_read_only_mount(file: File) -> bool:
    """The root does not count: systemd makes it read-only for one service, while other users still read it."""
    try:
        lines = Path("/proc/self/mountinfo").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return False
    options = {Path(fields[4].replace(r"\040", " ")): fields[5] for fields in (line.split(" ") for line in lines)}
    path = Path(file).resolve()
    return next((options[point] for point in [path, *path.parents][:-1] if point in options), "").startswith("ro")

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

# The maximum size of a token file or a password file.
MAX_SECRET_BYTES = 1 << 20
# Unusable files are read again after this time even if they have not changed, because the cause may be elsewhere.
RETRY_SECONDS = 1.0
# File timestamps are coarse, so a file that is younger than this may change again without a new timestamp.
SETTLE_NANOSECONDS = 20_000_000


class Renewed(Generic[T]):
    """A value that `load` builds from some files. It is built again when one of the files has changed."""

    def __init__(self, files: Sequence[File], load: Callable[[], T]) -> None:
        self._files, self._load = files, load
        self._loaded = (self._versions(), load(), math.inf)

    def current(self) -> T:
        """Returns the current value.

        The previous value stays in use while the files are unusable, for example after a new certificate has been
        written but not yet its key.
        """
        versions, (loaded_versions, value, retry_at) = self._versions(), self._loaded
        if versions != loaded_versions or time.monotonic() > retry_at:
            try:
                value, retry_at = self._load(), math.inf
            except InvalidRequest as error:
                logging.getLogger("starling").warning("the previous credentials stay in use: %s", error)
                retry_at = time.monotonic() + RETRY_SECONDS
            # Update the state in one assignment, so that threads need no lock.
            self._loaded = (versions, value, retry_at)
        return value

    def _versions(self) -> list[object]:
        return [_version_of(file) for file in self._files]


def absolute(file: File | None) -> Path | None:
    """Makes a path absolute, because the application may change its directory.

    Symbolic links are not resolved, because Kubernetes renews a secret by swapping a link.
    """
    return None if file is None else Path(file).absolute()


def read_secret(file: File, option: str) -> str:
    """The one line of the file that is not blank."""
    try:
        refuse_loose_mode(file, option)
        with open(file, "rb") as opened:
            content = opened.read(MAX_SECRET_BYTES + 1)
    except OSError as error:
        # Omit the error's own text. It contains the path, which may be a secret that was passed by mistake.
        raise InvalidRequest(f"cannot read {option} ({error.strerror}): give the path of a file") from None
    lines = [line for line in re.split(r"[\r\n]", content.decode("utf-8-sig", errors="replace")) if line.strip()]
    if len(content) > MAX_SECRET_BYTES or len(lines) != 1 or re.search(r"[\0\ufffd]|\s$", lines[0]):
        raise InvalidRequest(f"{option} must be one line of UTF-8, of at most 1 MiB and without a space at its end")
    return lines[0]


def refuse_loose_mode(file: File, option: str) -> None:
    """Refuses a secret file that other users can access.

    The group may read a file that root owns. A file on a container's read-only mount may have any mode. Nothing is
    checked on Windows.
    """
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
    # A pipe has no version, because it can be read only once.
    if not stat.S_ISREG(status.st_mode):
        return None
    if abs(time.time_ns() - status.st_ctime_ns) < SETTLE_NANOSECONDS:
        return object()
    return (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


def _is_on_read_only_mount(file: File) -> bool:
    """Whether the file is on a read-only mount other than `/`.

    The root mount does not count: systemd makes it read-only for one service, while other users can still read it.
    """
    try:
        lines = Path("/proc/self/mountinfo").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return False
    options = {Path(fields[4].replace(r"\040", " ")): fields[5] for fields in (line.split(" ") for line in lines)}
    path = Path(file).resolve()
    return next((options[point] for point in [path, *path.parents][:-1] if point in options), "").startswith("ro")

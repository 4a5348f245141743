// Files with certificates, passwords and tokens. Other programs renew them while the client runs.

import { readFileSync, realpathSync, statSync } from "node:fs";
import { resolve } from "node:path";

import { InvalidRequest } from "./errors.js";

/** Unusable files are read again after this many milliseconds even if unchanged, because the cause may be elsewhere. */
const RETRY_AFTER = 1000;

/** @typedef {import("node:fs").PathLike} Path */

/**
 * Calls `load` now, and again whenever one of the files has changed. Only the first call may fail: a renewal writes a
 * certificate and its key one after the other, so the last good result stays in use.
 * @template T
 * @param {(Path | undefined)[]} files
 * @param {(...files: (Path | undefined)[]) => T} load
 * @returns {() => T}
 */
export function reloading(files, load) {
  // Make paths absolute, because the process may change its directory. Do not resolve symbolic links, because
  // Kubernetes renews a secret by replacing a link.
  const paths = files.map((file) => (typeof file === "string" ? resolve(file) : file));
  let version = paths.map(versionOf).join();
  let loaded = load(...paths);
  let retryAt = Infinity;
  return () => {
    const present = paths.map(versionOf).join();
    if (present === version && performance.now() < retryAt) return loaded;
    const isChanged = present !== version;
    [version, retryAt] = [present, Infinity];
    try {
      loaded = load(...paths);
    } catch (error) {
      retryAt = performance.now() + RETRY_AFTER;
      const reason = error instanceof InvalidRequest ? error.message : "a file has vanished";
      if (isChanged) process.emitWarning(`the client keeps its earlier credentials: ${reason}`, "StarlingWarning");
    }
    return loaded;
  };
}

/**
 * Follows the node's rule for secret files (docs/reference/security.md). Windows has no such modes.
 * @param {string} option
 * @param {Path} file
 */
export function refuseLooseMode(option, file) {
  if (process.platform === "win32") return;
  const { mode, uid } = statSync(file);
  if (mode & (uid === 0 && process.geteuid?.() !== 0 ? 0o007 : 0o077) && !isOnReadOnlyMount(file)) {
    const advice = `run \`chmod 600 ${file}\`, or mount it read-only in a container`;
    throw new InvalidRequest(`${option} is open to other users: ${advice}`);
  }
}

/** @param {Path | undefined} file */
function versionOf(file) {
  try {
    const status = file === undefined ? undefined : statSync(file, { bigint: true });
    // A pipe gets a constant version, because it can be read only once.
    return status?.isFile() ? `${status.dev} ${status.ino} ${status.size} ${status.ctimeNs}` : "no file";
  } catch {
    return "missing";
  }
}

/**
 * The root mount does not count: systemd makes it read-only for one service, while other users can still read it.
 * @param {Path} file
 */
function isOnReadOnlyMount(file) {
  try {
    const path = `${realpathSync(file)}/`;
    const lines = readFileSync("/proc/self/mountinfo", "utf8").trim().split("\n");
    const mounts = lines.map((line) => line.split(" ").slice(4, 6));
    const above = mounts.filter(([point]) => path.startsWith(`${point.replaceAll("\\040", " ")}/`));
    const [, options] = above.sort(([a], [b]) => a.length - b.length).at(-1) ?? [];
    return options?.split(",")[0] === "ro";
  } catch {
    return false;
  }
}

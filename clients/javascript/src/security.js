// Whom a client trusts, how it logs in, and to which URLs it may send its secret.

import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { createSecureContext } from "node:tls";

import { InvalidRequest } from "./errors.js";
import { fetchWith } from "./https.js";

/** The checked security options of a client. Its fields are private, so that no log shows a secret. */
export class Security {
  #authorization;
  #tls;

  constructor({ authorityFile, certificateFile, keyFile, user, password, token }) {
    if ((certificateFile === undefined) !== (keyFile === undefined)) {
      throw new InvalidRequest("certificateFile and keyFile belong together: give both");
    }
    this.#authorization = authorizationOf(user, password, token);
    if (authorityFile !== undefined || certificateFile !== undefined) {
      this.#tls = tlsContext(authorityFile, certificateFile, keyFile);
    }
  }

  get authorization() {
    return this.#authorization;
  }

  get defaultScheme() {
    return this.#tls || this.#authorization ? "https" : "http";
  }

  checkUrl(url) {
    const { protocol, hostname } = new URL(url);
    if (protocol === "https:") return;
    if (this.#tls) throw new InvalidRequest(`${url} would not use the certificates: write https://`);
    if (this.#authorization && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname)) {
      throw new InvalidRequest(`${url} would get the password or token in plain text: write https://`);
    }
  }

  /** The function that sends requests. */
  fetch(own) {
    if (!this.#tls) return own ?? globalThis.fetch;
    if (own) throw new InvalidRequest("your own `fetch` would not use the certificate files: configure TLS in it");
    return fetchWith(this.#tls);
  }
}

/** Says which side has refused the other's certificate, if that is what the code of an error means. */
export function refusalOf(code) {
  const [, alert] = code.match(/ALERT_(\w*CERTIFICATE\w*|UNKNOWN_CA|DECRYPT_ERROR)/) ?? [];
  if (alert) return `it refuses the client's certificate (${alert}): check certificateFile`;
  if (!/CERT|^UNABLE_TO_VERIFY|^INVALID_(CA|PURPOSE)$/.test(code)) return undefined;
  return `its certificate is not trusted (${code}): check authorityFile and the host name`;
}

function authorizationOf(user, password, token) {
  if ([user, password, token].some((text) => text !== undefined && typeof text !== "string")) {
    throw new TypeError("user, password and token are strings");
  }
  if ((user === undefined) !== (password === undefined) || (user !== undefined && token !== undefined)) {
    throw new InvalidRequest("give either user and password, or a token");
  }
  if (user?.includes(":")) throw new InvalidRequest("the name of a user has no `:`");
  if (user !== undefined) return `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}`;
  if (token === undefined) return undefined;
  // A token that was read from a file usually ends with a line break.
  if (!/^[!-~]+$/.test(token.trim())) {
    throw new InvalidRequest("the token is empty, or has characters that no token has: copy it again");
  }
  return `Bearer ${token.trim()}`;
}

function tlsContext(authorityFile, certificateFile, keyFile) {
  const read = (file) => (file === undefined ? undefined : readFileSync(file));
  const ca = explained("authorityFile", "give the path of a PEM certificate", () => {
    const pem = read(authorityFile);
    // Node would take a file without a certificate, and then trust nobody.
    if (pem) new X509Certificate(pem);
    return pem;
  });
  const context = explained("certificateFile and keyFile", "give the paths of a PEM certificate and of its key", () =>
    createSecureContext({ ca, cert: read(certificateFile), key: read(keyFile) }),
  );
  if (keyFile !== undefined) refuseLooseMode(keyFile);
  return context;
}

/** The group may read a file of root, as Kubernetes mounts secrets. Windows has no such modes. */
function refuseLooseMode(keyFile) {
  if (process.platform === "win32") return;
  const { mode, uid } = statSync(keyFile);
  if (mode & (uid === 0 && process.geteuid() !== 0 ? 0o007 : 0o077)) {
    throw new InvalidRequest(`keyFile is open to other users: run \`chmod 600 ${keyFile}\``);
  }
}

/** Only the code of the error is shown. Its message has the path, which may be a key that was passed by mistake. */
function explained(options, advice, load) {
  try {
    return load();
  } catch (error) {
    throw new InvalidRequest(`cannot use ${options} (${error.code}): ${advice}`);
  }
}

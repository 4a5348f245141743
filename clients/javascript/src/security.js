// Whom a client trusts, how it logs in, and to which URLs it may send its secret.

import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { createSecureContext } from "node:tls";

import { InvalidRequest, Unavailable } from "./errors.js";
import { refuseLooseMode, reloading } from "./files.js";
import { fetchTransport, httpTransport, sharedTransport } from "./transport.js";

const MAX_SECRET_BYTES = 1 << 20;

/** The checked security options of a client. Its fields are private, so that no log shows a secret. */
export class Security {
  /** Returns the header Authorization, or its promise. Undefined without a password and a token. */
  #login;
  #transport;
  #tls;

  constructor({ authorityFile, certificateFile, keyFile, fetch }, login) {
    if ((certificateFile === undefined) !== (keyFile === undefined)) {
      throw new InvalidRequest("certificateFile and keyFile belong together: give both");
    }
    this.#login = loginOf(login);
    this.#tls = authorityFile !== undefined || certificateFile !== undefined;
    // New certificates get new connections. The old connections close when they are idle.
    this.#transport = this.#tls
      ? reloading([authorityFile, certificateFile, keyFile], (...files) => httpTransport(tlsContext(...files)))
      : () => (fetch ? fetchTransport(fetch) : sharedTransport);
    if (this.#tls && fetch) {
      throw new InvalidRequest("your own `fetch` would not use the certificate files: configure TLS in it");
    }
  }

  async authorization(deadline) {
    const header = this.#login?.();
    if (!(header instanceof Promise)) return header;
    let timer;
    const late = () => new Unavailable("the function `token` has not returned before the deadline. Nothing was done.");
    const timeout = new Promise((_, reject) => (timer = setTimeout(() => reject(late()), deadline.left())));
    return Promise.race([header, timeout]).finally(() => clearTimeout(timer));
  }

  get transport() {
    return this.#transport();
  }

  get defaultScheme() {
    return this.#tls || this.#login ? "https" : "http";
  }

  checkUrl(url) {
    const { protocol, hostname } = new URL(url);
    if (protocol === "https:") return;
    if (this.#tls) throw new InvalidRequest(`${url} would not use the certificates: write https://`);
    if (this.#login && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname)) {
      throw new InvalidRequest(`${url} would get the password or token in plain text: write https://`);
    }
  }
}

/** Says which side has refused the other's certificate, if that is what the code of an error means. */
export function refusalOf(code) {
  const [, alert] = code.match(/ALERT_(\w*CERTIFICATE\w*|UNKNOWN_CA|DECRYPT_ERROR)/) ?? [];
  if (alert) return `it refuses the client's certificate (${alert}): check certificateFile`;
  if (!/CERT|^UNABLE_TO_VERIFY|^INVALID_(CA|PURPOSE)$/.test(code)) return undefined;
  return `its certificate is not trusted (${code}): check authorityFile and the host name`;
}

function loginOf({ user, password, passwordFile, token, tokenFile }) {
  const texts = [user, password, typeof token === "function" ? undefined : token];
  if (texts.some((text) => text !== undefined && typeof text !== "string")) {
    throw new TypeError("user and password are strings, and token is a string or a function");
  }
  const secrets = [password, passwordFile, token, tokenFile].filter((secret) => secret !== undefined);
  if (secrets.length > 1 || (user === undefined) !== ((password ?? passwordFile) === undefined)) {
    throw new InvalidRequest("give either user and password (or passwordFile), or a token (or tokenFile)");
  }
  if (user?.includes(":")) throw new InvalidRequest("the name of a user has no `:`");
  if (secrets.length === 0) return undefined;
  if (typeof token === "function") return async () => bearer(await token());
  if (tokenFile !== undefined) return reloading([tokenFile], (file) => bearer(readSecret("tokenFile", file)));
  if (passwordFile !== undefined) {
    return reloading([passwordFile], (file) => basic(user, readSecret("passwordFile", file)));
  }
  const header = token === undefined ? basic(user, password) : bearer(token);
  return () => header;
}

function basic(user, password) {
  return `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}`;
}

function bearer(token) {
  if (typeof token !== "string") throw new TypeError(`the function \`token\` returns a string, not ${typeof token}`);
  // A token that was read from a file usually ends with a line break.
  if (!/^[!-~]+$/.test(token.trim())) {
    throw new InvalidRequest("the token is empty, or has characters that no token has: copy it again");
  }
  return `Bearer ${token.trim()}`;
}

function readSecret(option, file) {
  const advice = "give the path of a file that the process may read";
  const { size } = explained(option, advice, () => statSync(file));
  refuseLooseMode(option, file);
  if (size > MAX_SECRET_BYTES) throw new InvalidRequest(`${option} is longer than 1 MiB: check the path`);
  const text = explained(option, advice, () => readFileSync(file, "utf8"));
  if (/[\0\ufffd]/.test(text)) throw new InvalidRequest(`${option} is not UTF-8: save it as UTF-8`);
  // Editors on Windows add a byte order mark.
  const lines = text.replace(/^\ufeff/, "").split(/[\r\n]/).filter((line) => line.trim());
  if (lines.length !== 1) throw new InvalidRequest(`${option} has ${lines.length} lines: it must have one`);
  return lines[0];
}

function tlsContext(authorityFile, certificateFile, keyFile) {
  const read = (file) => (file === undefined ? undefined : readFileSync(file));
  const ca = explained("authorityFile", "give the path of a PEM certificate", () => {
    const pem = read(authorityFile);
    // Node would take a file without a certificate, and then trust nobody.
    if (pem) new X509Certificate(pem);
    return pem;
  });
  // OpenSSL would otherwise follow an intermediate CA to a root, which the file need not have.
  const trust = { ca, allowPartialTrustChain: ca !== undefined };
  const context = explained("certificateFile and keyFile", "give the paths of a PEM certificate and of its key", () =>
    createSecureContext({ ...trust, cert: read(certificateFile), key: read(keyFile) }),
  );
  if (keyFile !== undefined) refuseLooseMode("keyFile", keyFile);
  return context;
}

/** Only the code of the error is shown. Its message has the path, which may be a key that was passed by mistake. */
function explained(options, advice, load) {
  try {
    return load();
  } catch (error) {
    throw new InvalidRequest(`cannot use ${options} (${error.code}): ${advice}`);
  }
}

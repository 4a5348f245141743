// Which CAs the client trusts, and how it renews tokens, passwords and certificates.

import assert from "node:assert/strict";
import { execFile, execFileSync, spawnSync } from "node:child_process";
import { once } from "node:events";
import fs, { mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";

import { Client } from "../src/index.js";
import { VALUE_HEADERS, serve } from "./servers.js";

const timeout = 60_000;
const directory = mkdtempSync(join(tmpdir(), "starling-credentials-"));
after(() => rmSync(directory, { recursive: true }));

const path = (name) => join(directory, name);
const read = (name) => readFileSync(path(name), "utf8");
const bucketOf = (url, options) => new Client(url, { timeout, ...options }).bucket("b");
const textOf = async (bucket) => (await bucket.get("k")).text;

function replace(name, text, mode = 0o600) {
  writeFileSync(path("new"), text, { mode });
  renameSync(path("new"), path(name));
  return path(name);
}

function issue(name, signer, ...extensions) {
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", `${name}.key`];
  const signing = signer ? ["-CA", `${signer}.crt`, "-CAkey", `${signer}.key`] : [];
  const fields = ["-subj", `/CN=${name}`, ...extensions.flatMap((extension) => ["-addext", extension])];
  const command = ["req", "-x509", ...key, ...signing, ...fields, "-out", `${name}.crt`];
  execFileSync("openssl", command, { cwd: directory, stdio: "pipe" });
}

const LEAF = "basicConstraints=critical,CA:FALSE";
issue("root");
for (const name of ["nodes", "clients"]) issue(name, "root");
for (const name of ["alice", "bob"]) issue(name, "clients", LEAF);
issue("n1", "nodes", LEAF, "subjectAltName=IP:127.0.0.1");

/** A fake node that answers each read with the name in the client's certificate. */
function secureNode(t) {
  const answer = ({ socket }, response) =>
    response.writeHead(200, VALUE_HEADERS).end(socket.getPeerCertificate().subject?.CN ?? "nobody");
  const identity = { key: read("n1.key"), cert: read("n1.crt") + read("nodes.crt") };
  return serve(t, answer, { ...identity, requestCert: true, rejectUnauthorized: false });
}

/** A fake node that answers each read with the Authorization header. Tokens that begin with `old` have expired. */
function nodeWithLogins(t) {
  return serve(t, ({ headers: { authorization } }, response) => {
    const isExpired = authorization.startsWith("Bearer old");
    if (isExpired) response.writeHead(401, { "x-starling-error": "denied" }).end("expired");
    else response.writeHead(200, VALUE_HEADERS).end(authorization);
  });
}

function programThat(url, options) {
  const client = JSON.stringify(new URL("../src/index.js", import.meta.url));
  const bucket = `new Client("${url}", ${JSON.stringify({ timeout, ...options })}).bucket("b")`;
  return ["--input-type=module", "--eval", `import { Client } from ${client}; await ${bucket}.get("k");`];
}

test("an intermediate CA is a trust anchor, and another one under the same root is not", async (t) => {
  const { url } = await secureNode(t);
  for (const name of ["nodes.crt", "root.crt"]) await bucketOf(url, { authorityFile: path(name) }).get("k");
  await assert.rejects(bucketOf(url, { authorityFile: path("clients.crt") }).get("k"), { name: "Denied" });
});

test("the CAs of the system are trusted with a token and with a certificate alike", async (t) => {
  const { url } = await secureNode(t);
  const run = (options, variables) => promisify(execFile)("node", programThat(url, options), { env: variables });
  const system = { ...process.env, NODE_OPTIONS: "--use-openssl-ca", SSL_CERT_FILE: path("root.crt") };
  const logins = [{ token: "stl_1" }, { certificateFile: path("alice.crt"), keyFile: path("alice.key") }];
  await Promise.all(logins.map((login) => run(login, system)));
});

test("renewed certificate files are used, and half a renewal keeps the old ones", async (t) => {
  const { url } = await secureNode(t);
  const bucket = bucketOf(url, {
    authorityFile: replace("ca", read("clients.crt")),
    certificateFile: replace("certificate", read("alice.crt")),
    keyFile: replace("key", read("alice.key")),
  });
  await assert.rejects(bucket.get("k"), { name: "Denied" });
  replace("ca", read("nodes.crt"));
  assert.equal(await textOf(bucket), "alice");
  replace("certificate", read("bob.crt"));
  const [[warning], name] = await Promise.all([once(process, "warning"), textOf(bucket)]);
  assert.deepEqual([warning.name, name], ["StarlingWarning", "alice"]);
  replace("key", read("bob.key"));
  assert.equal(await textOf(bucket), "bob");
});

test("renewed token and password files are used", async (t) => {
  const { url } = await nodeWithLogins(t);
  const withToken = bucketOf(url, { tokenFile: replace("token", "old\n") });
  const withPassword = bucketOf(url, { user: "al", passwordFile: replace("password", "first") });
  await assert.rejects(withToken.get("k"), { name: "Denied" });
  replace("token", "new\n");
  replace("password", "\ufeff p:ä \r\n");
  assert.equal(await textOf(withToken), "Bearer new");
  assert.equal(await textOf(withPassword), `Basic ${Buffer.from("al: p:ä ").toString("base64")}`);
  replace("token", "");
  assert.equal(await textOf(withToken), "Bearer new");
});

test("a function gives the token, and is asked once more after a refusal", async (t) => {
  const { url } = await nodeWithLogins(t);
  const tokens = ["first", "old", "second", "old1", "old2", "unused"];
  const bucket = bucketOf(url, { token: async () => tokens.shift() });
  assert.deepEqual([await textOf(bucket), await textOf(bucket)], ["Bearer first", "Bearer second"]);
  await assert.rejects(bucket.get("k"), { name: "Denied" });
  assert.deepEqual(tokens, ["unused"]);
  assert.equal(await textOf(bucketOf(url, { token: () => "plain" })), "Bearer plain");
});

test("a function that fails or hangs ends the request", async (t) => {
  const { sockets, url } = await nodeWithLogins(t);
  await assert.rejects(bucketOf(url, { token: () => Promise.reject(new RangeError()) }).put("k", "a"), RangeError);
  await assert.rejects(bucketOf(url, { token: () => undefined }).put("k", "a"), TypeError);
  const hanging = bucketOf(url, { token: () => new Promise(() => {}), timeout: 50 });
  await assert.rejects(hanging.put("k", "a"), { name: "Unavailable", message: /`token` has not returned/ });
  assert.equal(sockets.size, 0);
});

test("unusable secret files are refused at once", () => {
  for (const [options, message] of [
    [{ tokenFile: path("missing") }, /cannot use tokenFile \(ENOENT\)/],
    [{ tokenFile: replace("loose", "stl_1", 0o644) }, /tokenFile is open to other users/],
    [{ user: "al", passwordFile: replace("two", "a\nb\n") }, /passwordFile has 2 lines/],
    [{ user: "al", passwordFile: replace("wide", Buffer.from("\ufeffa", "utf16le")) }, /passwordFile is not UTF-8/],
    [{ tokenFile: replace("huge", "a".repeat(2 << 20)) }, /longer than 1 MiB/],
    [{ tokenFile: path("loose"), token: "stl_1" }, /give either/],
    [{ passwordFile: path("two") }, /give either/],
  ]) {
    assert.throws(() => new Client("a:1", options), { name: "InvalidRequest", message });
  }
  assert.throws(() => new Client("http://a:1", { token: () => "stl_1" }), /in plain text/);
});

const skip = spawnSync("unshare", ["-Urm", "true"]).status !== 0 && "this user cannot make a mount namespace";
test("a secret on a read-only mount may have any mode", { skip }, async (t) => {
  const { url } = await nodeWithLogins(t);
  const program = programThat(url, { tokenFile: replace("mounted", "stl_1", 0o644) });
  const script = 'mount --bind -o ro "$0" "$0" && exec node "$@"';
  await promisify(execFile)("unshare", ["-Urm", "sh", "-c", script, directory, ...program]);
});

test("a renewed file is read again after an error that was not the file's", async (t) => {
  const { url } = await nodeWithLogins(t);
  const bucket = bucketOf(url, { tokenFile: replace("token", "first") });
  replace("token", "second");
  const fail = () => {
    throw Object.assign(new Error("too many open files"), { code: "EMFILE" });
  };
  const failing = t.mock.method(fs, "readFileSync", fail);
  syncBuiltinESMExports();
  const pending = textOf(bucket);
  failing.mock.restore();
  syncBuiltinESMExports();
  assert.equal(await pending, "Bearer first");
  const later = performance.now() + 2000;
  t.mock.method(performance, "now", () => later);
  assert.equal(await textOf(bucket), "Bearer second");
});

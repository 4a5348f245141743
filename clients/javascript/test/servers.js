// Servers that stand in for a node or a proxy.

import { once } from "node:events";
import http from "node:http";
import https from "node:https";

/** The headers with which a node of any release sends a value. */
export const VALUE_HEADERS = {
  "x-riak-vclock": "AA==",
  "content-type": "text/plain",
  "last-modified": new Date(0).toUTCString(),
};

/** Listens until the test ends. `sockets` has the open connections. */
export async function serve(t, handle, tls) {
  const server = tls ? https.createServer(tls, handle) : http.createServer(handle);
  const sockets = new Set();
  server.keepAliveTimeout = 0;
  server.on("connection", (socket) => sockets.add(socket.on("close", () => sockets.delete(socket))));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return { server, sockets, url: `${tls ? "https" : "http"}://127.0.0.1:${server.address().port}` };
}

/** Three addresses of one server. */
export const threeNodes = (url) => ["a", "b", "c"].map((name) => `${url}/${name}`);

// Users with unique e-mail addresses. `unique-email.mjs ID ADDRESS` saves a user, and `unique-email.mjs ID` deletes.

import { fileURLToPath } from "node:url";

// An application imports "starling-client".
import { Client } from "../clients/javascript/src/index.js";

const client = new Client((process.env.STARLING_URLS ?? "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","));
const users = client.strict("users");
const emails = client.strict("emails");

/**
 * Creates the user, or changes the user's address. Returns false if another user has the address.
 * @param {string} userId
 * @param {string} address
 */
export function setEmail(userId, address) {
  const email = address.trim().toLowerCase();
  return client.transactWith([[users, userId], [emails, email]], ([user, owner], t) => {
    if (owner.exists) return owner.text === userId;
    if (user.exists) t.delete(emails, user.json.email);
    t.put(emails, email, userId).put(users, userId, { ...user.json, email });
    return true;
  });
}

/** @param {string} userId */
export function deleteUser(userId) {
  return client.transactWith([[users, userId]], ([user], t) => {
    if (user.exists) t.delete(emails, user.json.email).delete(users, userId);
  });
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const [userId, address] = process.argv.slice(2);
  if (address === undefined) await deleteUser(userId);
  else if (!(await setEmail(userId, address))) {
    console.error("another user has this address");
    process.exitCode = 1;
  }
}

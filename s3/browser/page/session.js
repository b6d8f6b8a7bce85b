// The temporary credentials of this tab, and the form that exchanges a key for them.

import { byId, say } from "./dom.js";
import { now, Refusal, send, textOf } from "./gateway.js";
import { encodeQuery } from "./sign.js";

/** @import { Request } from "./gateway.js" */
/** @typedef {import("./sign.js").Credentials & {keyID: string, ends: number}} Session */

const sessionSeconds = 12 * 3600;
const endedCodes = ["ExpiredToken", "InvalidToken", "InvalidAccessKeyId"];
const passingStatuses = [0, 408, 429, 500, 502, 503, 504];

const dialog = byId("sign-in", HTMLDialogElement);
const idInput = byId("key-id", HTMLInputElement);
const secretInput = byId("key-secret", HTMLInputElement);

/** @type {Session | null} */
let session = JSON.parse(sessionStorage.getItem("session") ?? "null");
/** @type {((session: Session) => void)[]} */
const waiting = [];

/**
 * Returns the session. If it has ended, the user has to sign in first, and all requests wait for that. So an upload continues.
 * @returns {Promise<Session>}
 */
export function currentSession() {
  if (session && session.ends > now()) return Promise.resolve(session);
  if (!dialog.open) {
    byId("sign-in-reason").textContent = session ? "Your session has ended. Sign in again to continue." : "Use the S3 key that your admin gave you.";
    idInput.value = session?.keyID ?? "";
    dialog.showModal();
    (session ? secretInput : idInput).focus();
  }
  return new Promise((resolve) => waiting.push(resolve));
}

/**
 * Sends a request with the session, and repeats it after a failure that may pass.
 * @param {Request} request
 */
export async function call(request) {
  for (let failures = 0; ; ) {
    const used = await currentSession();
    try {
      return await send(used, request);
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      if (endedCodes.includes(error.code)) {
        used.ends = 0;
      } else if ((passingStatuses.includes(error.status) || error.code.startsWith("RequestTime")) && ++failures < (request.tries ?? 4)) {
        await new Promise((resolve) => setTimeout(resolve, Math.min(250 * 2 ** failures, 10_000)));
      } else {
        throw error;
      }
    }
  }
}

/**
 * Exchanges a key for temporary credentials. The secret only signs the request.
 * @param {string} keyID
 * @param {string} secret
 * @returns {Promise<Session>}
 */
export async function assumeRole(keyID, secret, seconds = sessionSeconds) {
  const unknown = new Error("There is no key with this ID, or it has expired.");
  if (!/^[!-~]+$/.test(keyID)) throw unknown; // no header could carry it
  const body = encodeQuery({ Action: "AssumeRole", Version: "2011-06-15", RoleArn: "arn:aws:iam::0:role/" + keyID, RoleSessionName: "browser", DurationSeconds: String(seconds) });
  const request = { method: "POST", path: "/", service: "sts", headers: { "content-type": "application/x-www-form-urlencoded" }, body };
  const { responseXML: xml } = await send({ id: keyID, secret }, request).catch((error) => {
    if (error.code === "SignatureDoesNotMatch") throw new Error("The secret key is wrong, or a proxy has changed the header Host.");
    throw ["InvalidClientTokenId", "InvalidAccessKeyId"].includes(error.code) ? unknown : error;
  });
  return { keyID, id: textOf(xml, "AccessKeyId"), secret: textOf(xml, "SecretAccessKey"), token: textOf(xml, "SessionToken"), ends: Date.parse(textOf(xml, "Expiration")) };
}

byId("sign-in-form").onsubmit = async (event) => {
  event.preventDefault();
  const fresh = await assumeRole(idInput.value.trim(), secretInput.value.trim());
  sessionStorage.setItem("session", JSON.stringify(fresh));
  secretInput.value = "";
  if (session && session.keyID !== fresh.keyID) return location.reload(); // what waits was meant for the other key
  session = fresh;
  say("");
  dialog.close();
  for (const resolve of waiting.splice(0)) resolve(fresh);
};

// Nothing works without a session, so Escape does not close the form.
dialog.onclose = () => waiting.length > 0 && dialog.showModal();

// Users get their key as the variables of 'dfs s3 key add', and may paste them whole.
dialog.addEventListener("paste", (event) => {
  const text = event.clipboardData?.getData("text") ?? "";
  const [id, secret] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map((name) => {
    return text.match(name + "=(.*)")?.[1].trim().replace(/^'(.*)'$/, "$1").replaceAll("'\\''", "'");
  });
  if (id) idInput.value = id;
  if (secret) secretInput.value = secret;
  if (id || secret) event.preventDefault();
});

byId("sign-out").onclick = () => {
  sessionStorage.clear();
  location.replace("/");
};

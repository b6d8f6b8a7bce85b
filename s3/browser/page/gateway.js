// Sends signed requests to the origin of the page, and makes URLs for the port of S3.

import { hex, sha256 } from "./sha256.js";
import { presign, signRequest, unsignedPayload } from "./sign.js";

/** @import { Credentials, Fields } from "./sign.js" */

/**
 * @typedef {object} Request
 * @property {string} method
 * @property {string} path
 * @property {Fields} [query]
 * @property {Fields} [headers]
 * @property {string | Blob} [body] The browser reads a Blob as it sends it, so a file needs no memory.
 * @property {string} [service]
 * @property {number} [tries]
 * @property {AbortSignal} [signal]
 * @property {(bytes: number) => void} [onProgress]
 */

/** See Settings in browser.go. */
let settings = { region: "", endpoint: "", s3Port: "", pagePort: "" };
let clockOffset = 0;

/** Returns the time of the gateway, which refuses signatures from a device with a wrong clock. */
export const now = () => Date.now() + clockOffset;

/** @param {string | null} date */
function setClock(date) {
  if (date && Date.parse(date)) clockOffset = Date.parse(date) - Date.now();
}

export async function loadSettings() {
  const reply = await fetch("settings.json");
  setClock(reply.headers.get("Date"));
  settings = await reply.json();
}

/** An answer that is no success. The status is 0 if there was none. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} code
   * @param {string} message
   */
  constructor(status, code, message) {
    // The answer to a HEAD has no body, and S3's "Access Denied" says nothing more.
    const usual = { 0: "The gateway does not answer.", 403: "Your key is not allowed to do this.", 404: "It does not exist any more." }[status];
    super(message.replace(/^Access Denied\.?$/, "") || usual || `The gateway has answered with the status ${status}.`);
    this.status = status;
    this.code = code;
  }
}

/**
 * Returns the text of the first element that a selector finds in an answer.
 * @param {ParentNode | null} parent
 * @param {string} selector
 */
export const textOf = (parent, selector) => parent?.querySelector(selector)?.textContent ?? "";

/**
 * Sends a request once. Only XMLHttpRequest reports the progress of an upload.
 * @param {Credentials} credentials
 * @param {Request} request
 * @returns {Promise<XMLHttpRequest>}
 */
export function send(credentials, { body = "", service = "s3", signal, onProgress, ...target }) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const signer = { credentials, region: settings.region, service, time: now() };
    const signed = signRequest(signer, { ...target, host: location.host }, body instanceof Blob ? unsignedPayload : hex(sha256(body)));
    const xhr = new XMLHttpRequest(), abort = () => xhr.abort();
    xhr.open(target.method, location.origin + signed.address);
    for (const [name, value] of signed.headers) xhr.setRequestHeader(name, value);
    if (onProgress) xhr.upload.onprogress = (event) => onProgress(event.loaded);
    xhr.onloadend = () => {
      signal?.removeEventListener("abort", abort);
      setClock(xhr.getResponseHeader("Date"));
      if (signal?.aborted) return reject(signal.reason);
      if (xhr.status >= 200 && xhr.status < 300) return resolve(xhr);
      const xml = xhr.responseText ? xhr.responseXML : null;
      reject(new Refusal(xhr.status, textOf(xml, "Code"), textOf(xml, "Message")));
    };
    signal?.addEventListener("abort", abort);
    xhr.send(body ? new Blob([body]) : null); // for a string, the browser would change the signed content type
  });
}

/**
 * Returns a URL of an object. It never has the origin of the page, where an HTML file could read the credentials.
 * @param {Credentials} credentials
 * @param {{path: string, query?: Fields}} target
 * @param {number} seconds
 */
export function objectURL(credentials, target, seconds) {
  const { origin, host } = new URL(settings.endpoint || `${location.protocol}//${location.hostname}:${settings.s3Port}`);
  return origin + presign({ credentials, region: settings.region, service: "s3", time: now() }, { ...target, method: "GET", host }, seconds);
}

/** Returns a warning if a proxy or a mapped port has brought the page, so that objectURL probably has a wrong port. */
export function endpointWarning() {
  const port = location.port || (location.protocol === "https:" ? "443" : "80");
  if (settings.endpoint || port === settings.pagePort) return "";
  return ` If port ${settings.s3Port} of this host is not S3, an admin has to start the gateway with --browser-endpoint.`;
}

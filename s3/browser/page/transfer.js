// Sends one file to the gateway: in one request, or in parts.

import { Refusal, textOf } from "./gateway.js";
import { escapeXML } from "./s3.js";
import { call } from "./session.js";

/** @import { Request } from "./gateway.js" */

const partBytes = 8 << 20;
const partsMax = 10_000;
/** A browser opens six connections to a host. The others stay free for browsing. */
export const requestsAtOnce = 4;
/** These tries take a minute, which outlasts an election or the restart of a gateway. */
const tries = 10;

let freeSlots = requestsAtOnce;
/** @type {((value?: unknown) => void)[]} */
const waitingForSlot = [];

/** One file on its way. After a failure, run continues with the parts that are missing. */
export class Transfer {
  /** Bytes, including those of the requests under way. */
  sent = 0;
  /** Without this, run fails with the status 412 if the key exists. */
  replaces = false;
  #uploadId = "";
  /** @type {string[]} */
  #etags = [];

  /**
   * @param {string} path
   * @param {File} file
   */
  constructor(path, file) {
    this.path = path;
    this.file = file;
  }

  /** @param {AbortSignal} signal */
  async run(signal) {
    const { path, file } = this;
    const type = { "content-type": file.type || undefined }, condition = { "if-none-match": this.replaces ? undefined : "*" };
    if (file.size <= partBytes) {
      await this.#put({ method: "PUT", path, headers: { ...type, ...condition }, signal }, file);
      return;
    }
    if (!this.#uploadId) {
      // The condition of the completion decides. This only spares the user the wait, so a key that may not read goes on.
      if (!this.replaces && (await call({ method: "HEAD", path, signal }).catch(() => null))) throw new Refusal(412, "PreconditionFailed", "");
      signal.throwIfAborted();
      // Without a signal, because discard needs the id.
      this.#uploadId = textOf((await call({ method: "POST", path, query: { uploads: "" }, headers: type, tries })).responseXML, "UploadId");
    }
    await this.#sendParts(signal);
    const parts = this.#etags.map((etag, i) => `<Part><PartNumber>${i + 1}</PartNumber><ETag>${escapeXML(etag)}</ETag></Part>`);
    const body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
    await call({ method: "POST", path, query: { uploadId: this.#uploadId }, headers: condition, body, tries, signal });
    this.#uploadId = "";
  }

  /** Removes the parts of an unfinished upload, which count for quotas. If that fails, the gateway does it after some days. */
  async discard() {
    const uploadId = this.#uploadId;
    [this.#uploadId, this.#etags, this.sent] = ["", [], 0];
    if (uploadId) await call({ method: "DELETE", path: this.path, query: { uploadId } }).catch(() => {});
  }

  /** @param {AbortSignal} signal */
  async #sendParts(signal) {
    const size = Math.max(partBytes, Math.ceil(this.file.size / partsMax));
    /** @type {unknown[]} */
    const errors = [];
    let next = 0;
    const work = async () => {
      for (let i; errors.length === 0 && (i = next++) * size < this.file.size; ) {
        if (this.#etags[i]) continue;
        const request = { method: "PUT", path: this.path, query: { uploadId: this.#uploadId, partNumber: String(i + 1) }, signal };
        this.#etags[i] = (await this.#put(request, this.file.slice(i * size, (i + 1) * size))).getResponseHeader("ETag") ?? "";
      }
    };
    await Promise.all(Array.from({ length: requestsAtOnce }, () => work().catch((error) => errors.push(error))));
    if (errors.length > 0) throw errors[0];
  }

  /**
   * @param {Request} request
   * @param {Blob} body
   */
  async #put(request, body) {
    if (freeSlots > 0) freeSlots--;
    else await new Promise((resolve) => waitingForSlot.push(resolve));
    let counted = 0;
    /** @param {number} bytes */
    const onProgress = (bytes) => {
      this.sent += bytes - counted;
      counted = bytes;
    };
    try {
      // The request would report this as a fault of the network.
      await body.slice(0, 1).arrayBuffer().catch(() => Promise.reject(new Error("The file cannot be read, or has changed. Choose it again.")));
      const reply = await call({ ...request, body, tries, onProgress });
      onProgress(body.size);
      return reply;
    } catch (error) {
      onProgress(0);
      throw error;
    } finally {
      const next = waitingForSlot.shift();
      if (next) next();
      else freeSlots++;
    }
  }
}

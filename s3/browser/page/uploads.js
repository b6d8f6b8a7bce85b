// The queue of uploads, and the panel that shows it.

import { announceChange, byId, count, element, formatSize, messageOf, nameElement, visible } from "./dom.js";
import { Refusal } from "./gateway.js";
import { requestsAtOnce, Transfer } from "./transfer.js";

/** @typedef {{name: string, file: File}} Chosen The name has the folders below the place of the upload. */
/** @typedef {{name: string, transfer: Transfer, problem?: string}} Upload */

const problemsShown = 8;
const drawMilliseconds = 200;

/** All uploads since the panel has opened. Those that are done remain only as numbers. */
class Batch {
  /** @type {Upload[]} The next one is the last. */
  queued = [];
  /** @type {Set<Upload>} */
  running = new Set();
  /** @type {Upload[]} Their keys exist, and the user decides. */
  existing = [];
  /** @type {Upload[]} */
  failed = [];
  files = 0;
  bytes = 0;
  doneFiles = 0;
  doneBytes = 0;
  cancel = new AbortController();
}

let batch = new Batch();
let drawTimer = 0;

/**
 * @param {string} folderPath
 * @param {Chosen[]} chosen
 */
export function upload(folderPath, chosen) {
  if (batch.doneFiles === batch.files) batch = new Batch();
  batch.files += chosen.length;
  for (const { file } of chosen) batch.bytes += file.size;
  enqueue(chosen.map(({ name, file }) => ({ name, transfer: new Transfer(folderPath + name, file) })));
}

/**
 * Yields the files that were dropped, also those in folders.
 * @param {FileSystemEntry[]} entries
 * @returns {AsyncGenerator<Chosen>}
 */
export async function* filesOf(entries) {
  for (const entry of entries) {
    if (entry.isFile) {
      yield { name: entry.fullPath.slice(1), file: await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject)) };
      continue;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    // Each call returns only some of the names.
    for (let some; (some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject))).length > 0; ) yield* filesOf(some);
  }
}

/** @param {Upload[]} uploads */
function enqueue(uploads) {
  batch.queued = uploads.reverse().concat(batch.queued);
  startNext();
  draw();
}

function startNext() {
  for (let next; batch.running.size < requestsAtOnce && (next = batch.queued.pop()); ) run(next, batch);
}

/**
 * @param {Upload} item
 * @param {Batch} own
 */
async function run(item, own) {
  const { transfer } = item;
  own.running.add(item);
  try {
    await transfer.run(own.cancel.signal);
    own.doneFiles++;
    own.doneBytes += transfer.file.size;
  } catch (error) {
    if (own.cancel.signal.aborted || (error instanceof Refusal && error.code === "NoSuchUpload")) await transfer.discard();
    const exists = error instanceof Refusal && error.status === 412;
    item.problem = !exists ? messageOf(error) : transfer.replaces ? "Your key may add files, but not replace them." : "exists already";
    (exists && !transfer.replaces ? own.existing : own.failed).push(item);
  }
  own.running.delete(item);
  startNext();
  if (own.running.size === 0) {
    draw();
    announceChange();
  }
}

function draw() {
  const { running, existing, failed, files, doneFiles } = batch;
  const busy = running.size > 0, problems = failed.length + existing.length;
  const sent = [...running].reduce((sum, item) => sum + item.transfer.sent, batch.doneBytes);
  const state = busy ? `Uploading ${count(files, "file")}` : `Uploaded ${doneFiles < files ? doneFiles.toLocaleString() + " of " : ""}${count(files, "file")}`;
  byId("uploads").hidden = files === 0;
  if (byId("uploads-state").textContent !== state) byId("uploads-state").textContent = state; // a screen reader reads each change
  byId("uploads-bytes").textContent = busy ? `${formatSize(sent)} of ${formatSize(batch.bytes)}` : formatSize(sent);
  Object.assign(byId("uploads-progress"), { hidden: !busy, max: batch.bytes || 1, value: sent });
  Object.assign(byId("uploads-replace"), { hidden: existing.length === 0, textContent: `Replace ${count(existing.length, "file")}` });
  byId("uploads-retry").hidden = failed.length === 0;
  byId("uploads-end").textContent = busy ? "Cancel" : existing.length > 0 ? "Skip" : "Close";

  /** @type {(name: string, text: string, className: string) => HTMLElement} */
  const line = (name, text, className) => element("li", {}, nameElement(name), element("span", { className }, visible(text)));
  const shown = [...failed.slice(0, problemsShown), ...existing.slice(0, problemsShown)];
  byId("uploads-list").replaceChildren(
    ...[...running].map(({ name, transfer }) => line(name, `${Math.floor((100 * transfer.sent) / (transfer.file.size || 1))} %`, "quiet")),
    ...shown.map(({ name, problem = "" }) => line(name, problem, "failed")),
    problems > shown.length ? element("li", { className: "quiet" }, `and ${(problems - shown.length).toLocaleString()} more`) : "",
  );
  clearTimeout(drawTimer);
  if (busy) drawTimer = window.setTimeout(draw, drawMilliseconds);
}

byId("uploads-replace").onclick = () => {
  for (const { transfer } of batch.existing) transfer.replaces = true;
  enqueue(batch.existing.splice(0));
  byId("uploads-end").focus();
};

byId("uploads-retry").onclick = () => {
  enqueue(batch.failed.splice(0));
  byId("uploads-end").focus();
};

byId("uploads-end").onclick = () => {
  batch.cancel.abort();
  for (const { transfer } of [...batch.queued, ...batch.existing, ...batch.failed]) transfer.discard();
  batch = new Batch();
  draw();
  byId("upload-files").focus();
};

addEventListener("beforeunload", (event) => batch.running.size > 0 && event.preventDefault());

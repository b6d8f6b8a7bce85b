// What both the listing and the details do with objects: download and delete.

import { announceChange, ask, baseName, count, element, say } from "./dom.js";
import { endpointWarning, objectURL } from "./gateway.js";
import { deleteKeys, keepsVersions, listObjects } from "./s3.js";
import { call, currentSession } from "./session.js";
import { encode } from "./sign.js";

/** @import { Entry, Page } from "./s3.js" */

/** A browser needs the URL again to resume a download. */
const downloadSeconds = 3600;

/**
 * Lets the browser fetch an object from the port of S3. A new tab shows what goes wrong there, such as an unknown certificate,
 * and the uploads of this tab go on.
 * @param {string} path
 * @param {{version?: string, inline?: boolean}} [options]
 */
export async function download(path, { version, inline = false } = {}) {
  await call({ method: "HEAD", path, query: { versionId: version } }); // otherwise a refusal would be a tab with XML
  const disposition = inline ? undefined : `attachment; filename*=UTF-8''${encode(baseName(path))}`;
  const href = objectURL(await currentSession(), { path, query: { versionId: version, "response-content-disposition": disposition } }, downloadSeconds);
  const link = element("a", { href, target: "_blank", rel: "noopener" }, "Nothing happens?"); // a browser may block the first click as a pop-up
  say(`${inline ? "Opening" : "Downloading"} ${baseName(path)}.${endpointWarning()}`, { action: link });
  link.click();
}

/**
 * Yields the keys of files and of all that is in folders, a page at a time.
 * @param {string} bucket
 * @param {Entry[]} entries
 */
async function* keysOf(bucket, entries) {
  yield entries.filter((e) => e.kind === "file").map((e) => e.key);
  for (const { key } of entries.filter((e) => e.kind === "folder")) {
    /** @type {Page["next"]} */
    let from = {};
    while (from) {
      /** @type {Page} */
      const page = await listObjects({ bucket, prefix: key, recursive: true, limit: 1000, from });
      yield page.entries.map((e) => e.key);
      from = page.next;
    }
  }
}

/**
 * Asks, and deletes files and folders.
 * @param {string} bucket
 * @param {Entry[]} entries
 * @param {() => void} confirmed
 */
export async function remove(bucket, entries, confirmed) {
  const what = entries.length === 1 ? entries[0].key : count(entries.length, "item");
  const folders = entries.some((e) => e.kind === "folder") ? "A folder is deleted with all that is in it. " : "";
  const undo = await keepsVersions(bucket).then(
    (keeps) => (keeps ? "“Show deleted” can bring the files back." : "This bucket keeps no versions, so you cannot undo this here."),
    () => "You can undo this only if the bucket keeps versions.", // the key may not ask
  );
  if ((await ask({ title: `Delete ${what}?`, text: folders + undo, action: "Delete" })) === null) return;
  confirmed();

  let deleted = 0, kept = 0, firstReason = "", stopped = false;
  const action = element("button", { onclick: () => (stopped = true) }, "Stop");
  say("Deleting…", { action });
  try {
    for await (const keys of keysOf(bucket, entries)) {
      if (stopped) break;
      const refused = await deleteKeys(bucket, keys);
      deleted += keys.length - refused.length;
      kept += refused.length;
      firstReason ||= refused.map(({ key, reason }) => `${key}: ${reason}`)[0] ?? "";
      const progress = `Deleting… ${count(deleted, "object")} so far.`;
      // Only the text changes, so that the button keeps the focus. If another message has taken its place, it comes back.
      if (action.previousSibling) action.previousSibling.textContent = progress;
      else say(progress, { action });
    }
  } finally {
    announceChange();
  }
  const done = `${stopped ? "Stopped. " : ""}Deleted ${count(deleted, "object")}.`;
  say(kept ? `${done} Could not delete ${count(kept, "object")}. ${firstReason}` : done, { failed: kept > 0 });
}

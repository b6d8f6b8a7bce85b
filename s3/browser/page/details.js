// The dialog for one object: its facts, links to it, and its versions.

import { download, remove } from "./actions.js";
import { announceChange, baseName, byId, element, formatSize, formatTime, isAbort, messageOf, nameElement, say, visible } from "./dom.js";
import { endpointWarning, now, objectURL } from "./gateway.js";
import { listVersions, pathOf, restore, tagsOf } from "./s3.js";
import { assumeRole, call, currentSession } from "./session.js";

/** @import { Entry, Page } from "./s3.js" */

const versionsPerPage = 50;
const metadataPrefix = "x-amz-meta-";

const dialog = byId("details", HTMLDialogElement);
const secondsInput = byId("share-seconds", HTMLSelectElement);
const secretInput = byId("share-secret", HTMLInputElement);
const linkOutput = byId("share-link", HTMLInputElement);

/** It ends the requests for the object that was shown before. */
let loading = new AbortController();

/**
 * @param {string} bucket
 * @param {Entry} entry
 */
export async function showDetails(bucket, entry) {
  const path = pathOf(bucket, entry.key);
  loading.abort();
  loading = new AbortController();
  byId("details-title").textContent = visible(baseName(entry.key));
  byId("details-current").hidden = entry.deleted ?? false;
  for (const id of ["facts", "versions", "versions-note"]) byId(id).replaceChildren();
  byId("share-result").hidden = byId("versions-more").hidden = true;

  byId("details-download").onclick = () => download(path);
  byId("details-open").onclick = () => download(path, { inline: true });
  byId("details-delete").onclick = () => remove(bucket, [entry], () => dialog.close());
  byId("share-form").onsubmit = (event) => {
    event.preventDefault();
    return share(path);
  };
  say("");
  if (!dialog.open) dialog.showModal();
  await Promise.all([chooseDuration(), entry.deleted || showFacts(path, loading.signal), showVersions(bucket, entry.key, {}, loading.signal)]);
}

/**
 * A browser takes each byte of a header for a character, but most clients have sent UTF-8.
 * @param {string} value
 */
function decodeHeader(value) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(value, (c) => c.charCodeAt(0)));
  } catch {
    return value;
  }
}

/**
 * @param {string} path
 * @param {AbortSignal} signal
 */
async function showFacts(path, signal) {
  /** @type {(name: string, value: string) => void} */
  const add = (name, value) => byId("facts").append(element("dt", {}, nameElement(name)), element("dd", {}, nameElement(value)));
  add("Address", "s3:/" + path);
  const reply = await call({ method: "HEAD", path, signal });
  /** @param {string} name */
  const header = (name) => decodeHeader(reply.getResponseHeader(name) ?? "");
  add("Size", formatSize(Number(header("Content-Length"))));
  add("Modified", formatTime(Date.parse(header("Last-Modified"))));
  add("Type", header("Content-Type"));
  for (const [name] of reply.getAllResponseHeaders().split("\r\n").map((line) => line.split(":"))) {
    if (name.startsWith(metadataPrefix)) add(name.slice(metadataPrefix.length), header(name));
  }
  // A key may read an object, but not its tags.
  for (const [name, value] of await tagsOf(path, signal).catch(() => [])) add("Tag " + name, value);
}

/** A link ends with the credentials that have signed it. So one that outlasts the session needs the key itself. */
async function chooseDuration() {
  const needsKey = now() + 1000 * Number(secondsInput.value) > (await currentSession()).ends;
  secretInput.required = needsKey;
  byId("share-secret-label").hidden = !needsKey;
  return needsKey;
}

/** @param {string} path */
async function share(path) {
  const session = await currentSession(), seconds = Number(secondsInput.value), secret = secretInput.value.trim();
  const needsKey = await chooseDuration();
  if (needsKey && !secret) return secretInput.focus();
  if (needsKey) await assumeRole(session.keyID, secret); // a typing mistake would make a link that fails for its receiver
  await call({ method: "HEAD", path });
  secretInput.value = "";
  linkOutput.value = objectURL(needsKey ? { id: session.keyID, secret } : await currentSession(), { path }, seconds);
  const who = /^(localhost|127\.[\d.]+|\[::1\])$/.test(new URL(linkOutput.value).hostname) ? "Anybody on this machine" : "Anybody";
  byId("share-note").textContent = `${who} can read the file with this link until ${formatTime(now() + 1000 * seconds)}, or until your key ends.${endpointWarning()}`;
  byId("share-result").hidden = false;
  say("");
  linkOutput.focus();
  linkOutput.setSelectionRange(0, linkOutput.value.length, "backward");
  linkOutput.scrollLeft = 0; // the host and the name say more than the signature
}

/**
 * Adds a page of versions.
 * @param {string} bucket
 * @param {string} key
 * @param {Page["next"]} from
 * @param {AbortSignal} signal
 */
async function showVersions(bucket, key, from, signal) {
  const list = byId("versions"), note = byId("versions-note"), more = byId("versions-more");
  more.onclick = null;
  try {
    const page = await listVersions({ bucket, prefix: key, limit: versionsPerPage, from, signal });
    const own = page.entries.filter((e) => e.key === key); // longer keys have this prefix too, and come later
    // S3 lists delete markers apart from versions.
    own.sort((a, b) => Number(a.old) - Number(b.old) || Number(b.time) - Number(a.time));
    list.append(...own.map((version) => versionItem(bucket, version)));
    more.hidden = !page.next || own.length < page.entries.length;
    more.onclick = () => showVersions(bucket, key, page.next, signal);
    if (list.children.length === 1 && own[0]?.version === "null") {
      note.append("There are no older versions. A bucket keeps them after ", element("code", {}, `aws s3api put-bucket-versioning --bucket ${bucket} --versioning-configuration Status=Enabled`));
    }
  } catch (error) {
    if (!isAbort(error)) note.textContent = "Cannot list the versions. " + visible(messageOf(error));
  }
}

/**
 * @param {string} bucket
 * @param {Entry} entry
 */
function versionItem(bucket, { key, version = "", time, size = 0, old, deleted }) {
  const path = pathOf(bucket, key), when = formatTime(time);
  const state = element("span", { className: "quiet" }, ` · ${deleted ? "deleted" : formatSize(size)}${old || deleted ? "" : " · current"}`);
  const item = element("li", {}, element("span", {}, when, state));
  if (!old || deleted) return item;

  const restoreButton = element("button", { ariaLabel: "Restore the version of " + when }, "Restore");
  restoreButton.onclick = async () => {
    const { signal } = loading;
    restoreButton.disabled = true; // a second click would make another version
    say("Restoring…");
    await restore(path, version).finally(() => (restoreButton.disabled = false));
    announceChange();
    if (!signal.aborted) { // the dialog still shows this object
      byId("details-close").focus();
      await showDetails(bucket, { kind: "file", key });
    }
    say(`Restored ${baseName(key)} as it was on ${when}.`);
  };
  item.append(element("span", { className: "buttons" }, element("button", { ariaLabel: "Download the version of " + when, onclick: () => download(path, { version }) }, "Download"), restoreButton));
  return item;
}

secondsInput.onchange = () => {
  byId("share-result").hidden = true;
  return chooseDuration();
};

byId("share-copy").onclick = () => {
  linkOutput.select();
  say(document.execCommand("copy") ? "The link is copied." : "Copy the selected link."); // navigator.clipboard needs TLS
};

byId("details-close").onclick = () => dialog.close();
addEventListener("hashchange", () => dialog.close()); // on a phone, people go back to close a dialog
dialog.onclose = () => {
  if (!dialog.open) loading.abort();
  secretInput.value = "";
};

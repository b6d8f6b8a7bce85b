// The list of buckets, or of a folder. It holds one page at a time, so the size of a folder does not matter.

import { download, remove } from "./actions.js";
import { showDetails } from "./details.js";
import { byId, element, formatSize, formatTime, icon, isAbort, messageOf, nameElement, visible } from "./dom.js";
import { listBuckets, listObjects, listVersions, pathOf } from "./s3.js";
import { encodePath, encodeQuery } from "./sign.js";

/** @import { Entry, Page } from "./s3.js" */
/** @typedef {{bucket: string, folder: string, search?: string, deleted?: boolean}} Place The URL has it, so bookmarks and Back work. */

const entriesPerPage = 200;
const searchMilliseconds = 250;

const searchInput = byId("search", HTMLInputElement);
const deletedInput = byId("show-deleted", HTMLInputElement);
const pickAll = byId("pick-all", HTMLInputElement);

/** @type {Place} */
export let place = { bucket: "", folder: "" };
/** @type {Page["next"][]} Where each page begins, up to the one that is shown. */
let starts = [];
/** @type {Map<HTMLInputElement, Entry>} */
let boxes = new Map();
let loading = new AbortController();
let searchTimer = 0;

/** @param {Place} to */
function hashOf({ bucket, folder, search, deleted }) {
  const query = encodeQuery({ search: search || undefined, deleted: deleted ? "1" : undefined });
  return `#/${bucket && encodePath(bucket + "/" + folder)}${query && "?" + query}`;
}

/** @returns {Place} */
function placeInURL() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?"), parameters = new URLSearchParams(query);
  let text = path;
  try {
    text = decodeURIComponent(path);
  } catch {} // somebody has typed a name with a percent sign
  const [bucket, ...parts] = text.split("/"), last = parts.pop();
  return { bucket, folder: parts.map((part) => part + "/").join(""), search: parameters.get("search") ?? last, deleted: parameters.has("deleted") };
}

/** Shows the place that the URL names. */
export function showPlace() {
  clearTimeout(searchTimer);
  place = placeInURL();
  starts = [{}];
  const { bucket, folder, deleted } = place, parts = folder.split("/").slice(0, -1);
  const trail = [{ name: "Buckets", href: "#/" }];
  if (bucket) trail.push({ name: bucket, href: hashOf({ bucket, folder: "", deleted }) });
  parts.forEach((part, i) => trail.push({ name: part || "/", href: hashOf({ bucket, folder: parts.slice(0, i + 1).join("/") + "/", deleted }) }));
  const title = visible(trail.pop()?.name ?? "");
  document.title = title + " · dfs";
  byId("title").textContent = title;
  byId("above").replaceChildren(...trail.map(({ name, href }) => element("li", {}, element("a", { href }, nameElement(name)))));
  byId("bucket-tools").hidden = !bucket;
  byId("bucket-help").hidden = !!bucket;
  byId("listing").classList.toggle("buckets", !bucket);
  byId("time-title").textContent = bucket ? "Modified" : "Created";
  searchInput.value = place.search ?? "";
  deletedInput.checked = deleted ?? false;
  showEntries({ entries: [] }, "Loading…");
  byId("title").focus();
  return load();
}

/**
 * Returns the first page from a start that has something to show. A page of S3 can have only old versions.
 * @param {Page["next"]} from
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function fetchPage(from, signal) {
  const { bucket, folder, search = "", deleted } = place;
  const list = !bucket ? listBuckets : deleted ? listVersions : listObjects;
  const prefix = bucket ? folder + search : search.trim().toLowerCase(); // the name of a bucket has no capitals
  for (;;) {
    const page = await list({ bucket, prefix, limit: entriesPerPage, from, signal });
    const entries = page.entries.filter((e) => !e.old && e.key !== folder);
    if (entries.length > 0 || !page.next) return { entries, next: page.next };
    from = page.next;
  }
}

/** Loads the current page, also to show a change. */
export async function load() {
  loading.abort();
  const { signal } = (loading = new AbortController());
  byId("listing").ariaBusy = "true";
  try {
    const page = await fetchPage(starts.at(-1), signal);
    const nothing = place.search ? "No name begins with that." : place.bucket ? "This folder is empty. Drop files here to upload them." : "Your key has no buckets yet.";
    showEntries(page, page.entries.length > 0 ? "" : nothing);
  } catch (error) {
    if (isAbort(error)) return;
    showEntries({ entries: [] }, "Cannot list this. " + visible(messageOf(error)));
  }
  byId("listing").ariaBusy = "false";
}

/**
 * @param {Page} page
 * @param {string} note
 */
function showEntries({ entries, next }, note) {
  const rows = byId("rows"), focused = document.activeElement?.closest("#rows tr")?.id;
  const picked = new Set(pickedEntries().map(rowID));
  boxes = new Map();
  // S3 lists delete markers apart from files.
  entries.sort((a, b) => Number(a.kind === "file") - Number(b.kind === "file") || (a.key < b.key ? -1 : 1));
  rows.replaceChildren(...entries.map(rowOf));
  // The end of an upload loads the page again, which must not disturb somebody who works in it.
  for (const [box, entry] of boxes) box.checked = picked.has(rowID(entry));
  if (focused) focusRow(focused);
  showPicked();

  byId("no-rows").textContent = note;
  // A key may be allowed to use a bucket that it cannot find in the list.
  const typed = place.search?.trim().toLowerCase();
  if (!place.bucket && typed && note) byId("no-rows").append(" ", element("a", { href: hashOf({ bucket: typed, folder: "" }) }, "Open the bucket ", nameElement(typed)));
  byId("pages").hidden = starts.length === 1 && !next;
  byId("page-number").textContent = `Page ${starts.length}`;
  const before = starts;
  Object.assign(byId("previous"), { disabled: starts.length === 1, onclick: () => turnTo(before.slice(0, -1)) });
  Object.assign(byId("next"), { disabled: !next, onclick: () => turnTo([...before, next]) });
}

/** @param {typeof starts} to */
async function turnTo(to) {
  starts = to;
  await load();
  byId("title").focus();
}

/** @param {Entry} entry */
const rowID = (entry) => "row-" + encodePath(entry.key);

/** @param {string} id */
function focusRow(id) {
  const opener = document.getElementById(id)?.querySelector(".entry");
  (opener instanceof HTMLElement ? opener : byId("title")).focus();
}

/** @param {Entry} entry */
function openDetails(entry) {
  // The browser cannot give the focus back if a restore has replaced the rows.
  byId("details").addEventListener("close", () => focusRow(rowID(entry)), { once: true });
  return showDetails(place.bucket, entry);
}

/** @param {Entry} entry */
function rowOf(entry) {
  const { bucket, folder, deleted } = place, isFile = entry.kind === "file";
  const whole = entry.key.slice(folder.length), name = entry.kind === "folder" ? whole.slice(0, -1) || "/" : whole;
  const href = hashOf(bucket ? { bucket, folder: entry.key, deleted } : { bucket: entry.key, folder: "" });
  /** @type {HTMLElement} */
  const opener = isFile ? element("button", { onclick: () => openDetails(entry) }) : element("a", { href });
  opener.className = "entry";
  opener.append(icon(entry.kind), nameElement(name));

  const box = element("input", { type: "checkbox", ariaLabel: "Select " + visible(name), onchange: showPicked });
  const exists = !!bucket && !entry.deleted;
  if (exists) boxes.set(box, entry);
  const getter = element("button", { title: "Download", ariaLabel: "Download " + visible(name), onclick: () => download(pathOf(bucket, entry.key)) }, icon("download"));
  return element("tr", { id: rowID(entry), className: entry.deleted ? "deleted" : "" },
    element("td", { className: "pick" }, exists ? element("label", {}, box) : ""),
    element("td", {}, opener),
    element("td", { className: "size" }, entry.deleted ? "deleted" : isFile ? formatSize(entry.size ?? 0) : ""),
    element("td", { className: "time" }, entry.time === undefined ? "" : formatTime(entry.time)),
    element("td", { className: "act" }, isFile && exists ? getter : ""),
  );
}

const pickedEntries = () => [...boxes].flatMap(([box, entry]) => (box.checked ? [entry] : []));

function showPicked() {
  const n = pickedEntries().length;
  Object.assign(byId("delete"), { disabled: n === 0, textContent: n === 0 ? "Delete" : `Delete ${n}` });
  pickAll.checked = n > 0 && n === boxes.size;
  pickAll.indeterminate = n > 0 && n < boxes.size;
}

/** Applies the search and the switch for deleted files. They add no step to the history. */
function filter() {
  clearTimeout(searchTimer);
  place = { ...place, search: searchInput.value, deleted: deletedInput.checked };
  starts = [{}];
  history.replaceState(null, "", hashOf(place));
  return load();
}

deletedInput.onchange = filter;
searchInput.oninput = () => {
  clearTimeout(searchTimer);
  searchTimer = window.setTimeout(filter, searchMilliseconds);
};
byId("search-form").onsubmit = (event) => {
  event.preventDefault();
  return filter();
};
pickAll.onchange = () => {
  for (const box of boxes.keys()) box.checked = pickAll.checked;
  showPicked();
};
byId("delete").onclick = () => remove(place.bucket, pickedEntries(), () => byId("title").focus());

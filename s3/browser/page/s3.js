// The operations of S3 with which the page lists, deletes and restores.

import { Refusal, textOf } from "./gateway.js";
import { call } from "./session.js";
import { sha256 } from "./sha256.js";
import { encode, encodePath } from "./sign.js";

/** @import { Fields } from "./sign.js" */

/**
 * @typedef {object} Entry
 * @property {"bucket" | "folder" | "file"} kind
 * @property {string} key
 * @property {number} [size]
 * @property {number} [time]
 * @property {string} [version]
 * @property {boolean} [old] A newer version or a delete marker hides it.
 * @property {boolean} [deleted] It is a delete marker.
 */
/** @typedef {{entries: Entry[], next?: Fields}} Page The parameters of next lead to the following page. */
/** @typedef {{bucket: string, prefix: string, limit: number, from?: Fields, recursive?: boolean, signal?: AbortSignal}} Listing */

/**
 * @param {string} bucket
 * @param {string} key
 */
export const pathOf = (bucket, key) => `/${bucket}/${key}`;

/** @type {(xml: ParentNode | null, selector: string) => Element[]} */
const elements = (xml, selector) => [...(xml?.querySelectorAll(selector) ?? [])];

/** @type {(xml: ParentNode | null, selector: string) => string} */
const keyOf = (xml, selector) => decodeURIComponent(textOf(xml, selector));

/** @param {string} text */
export const escapeXML = (text) => text.replace(/[<>&]/g, (c) => `&#${c.charCodeAt(0)};`);

/**
 * @param {Listing} listing
 * @returns {Promise<Page>}
 */
export async function listBuckets({ prefix, limit, from, signal }) {
  const { responseXML: xml } = await call({ method: "GET", path: "/", query: { prefix: prefix || undefined, "max-buckets": String(limit), ...from }, signal });
  const token = textOf(xml, "ContinuationToken");
  return {
    entries: elements(xml, "Bucket").map((e) => ({ kind: "bucket", key: textOf(e, "Name"), time: Date.parse(textOf(e, "CreationDate")) })),
    next: token ? { "continuation-token": token } : undefined,
  };
}

/**
 * Lists keys. They come with the escapes of URLs, because XML cannot carry all characters.
 * @param {Listing} listing
 * @param {Fields} kind
 * @param {(xml: Document | null) => Fields} next
 * @returns {Promise<Page>}
 */
async function listKeys({ bucket, prefix, limit, from, recursive, signal }, kind, next) {
  const query = { ...kind, prefix, delimiter: recursive ? undefined : "/", "max-keys": String(limit), "encoding-type": "url", ...from };
  const { responseXML: xml } = await call({ method: "GET", path: "/" + bucket, query, signal });
  // A gateway with --trim-slashes answers the prefix "/" with the whole bucket. Deleting that folder must not delete it all.
  if (keyOf(xml, ":root > Prefix") !== prefix) return { entries: [] };
  /** @type {Entry[]} */
  const folders = elements(xml, "CommonPrefixes").map((e) => ({ kind: "folder", key: keyOf(e, "Prefix") }));
  /** @type {Entry[]} */
  const files = elements(xml, "Contents, Version, DeleteMarker").map((e) => ({
    kind: "file",
    key: keyOf(e, "Key"),
    size: Number(textOf(e, "Size")),
    time: Date.parse(textOf(e, "LastModified")),
    version: textOf(e, "VersionId"),
    old: textOf(e, "IsLatest") === "false",
    deleted: e.localName === "DeleteMarker",
  }));
  return { entries: [...folders, ...files], next: textOf(xml, "IsTruncated") === "true" ? next(xml) : undefined };
}

/** @param {Listing} listing */
export const listObjects = (listing) => listKeys(listing, { "list-type": "2" }, (xml) => ({ "continuation-token": textOf(xml, "NextContinuationToken") }));

/** @param {Listing} listing */
export const listVersions = (listing) =>
  listKeys(listing, { versions: "" }, (xml) => ({ "key-marker": keyOf(xml, "NextKeyMarker"), "version-id-marker": textOf(xml, "NextVersionIdMarker") || undefined }));

/**
 * @param {string} path
 * @param {AbortSignal} signal
 */
export async function tagsOf(path, signal) {
  const { responseXML: xml } = await call({ method: "GET", path, query: { tagging: "" }, signal });
  return elements(xml, "Tag").map((tag) => [textOf(tag, "Key"), textOf(tag, "Value")]);
}

/** @param {string} bucket */
export async function keepsVersions(bucket) {
  const { responseXML: xml } = await call({ method: "GET", path: "/" + bucket, query: { versioning: "" }, tries: 1 });
  return textOf(xml, "Status") === "Enabled";
}

/**
 * Deletes up to 1,000 keys, and returns those that stay.
 * @param {string} bucket
 * @param {string[]} keys
 * @returns {Promise<{key: string, reason: string}[]>}
 */
export async function deleteKeys(bucket, keys) {
  const refused = [], fitXML = [];
  for (const key of keys) {
    if (!/[\0-\x1f\ufffe\uffff]/.test(key)) fitXML.push(key);
    else await call({ method: "DELETE", path: pathOf(bucket, key) }).catch((error) => refused.push({ key, reason: error.message }));
  }
  if (fitXML.length > 0) {
    const body = `<Delete><Quiet>true</Quiet>${fitXML.map((key) => `<Object><Key>${escapeXML(key)}</Key></Object>`).join("")}</Delete>`;
    const headers = { "x-amz-checksum-sha256": btoa(String.fromCharCode(...sha256(body))) };
    const { responseXML: xml } = await call({ method: "POST", path: "/" + bucket, query: { delete: "" }, headers, body });
    for (const e of elements(xml, "Error")) refused.push({ key: textOf(e, "Key"), reason: new Refusal(403, "", textOf(e, "Message")).message });
  }
  return refused;
}

/**
 * Copies an old version to its key. The versions since then stay, so this can be undone.
 * @param {string} path
 * @param {string} version
 */
export const restore = (path, version) => call({ method: "PUT", path, headers: { "x-amz-copy-source": `${encodePath(path.slice(1))}?versionId=${encode(version)}` } });

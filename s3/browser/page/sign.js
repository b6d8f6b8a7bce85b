// Signatures of version 4, in headers and in URLs.

import { hex, hmac, sha256 } from "./sha256.js";

/** @typedef {{id: string, secret: string, token?: string}} Credentials */
/** @typedef {{credentials: Credentials, region: string, service: string, time: number}} Signer */
/** @typedef {Record<string, string | undefined>} Fields Those without a value are left out. */
/** @typedef {{method: string, host: string, path: string, query?: Fields, headers?: Fields}} Target The path has no escapes. */

const algorithm = "AWS4-HMAC-SHA256";
export const unsignedPayload = "UNSIGNED-PAYLOAD";

/** @param {string} text */
export const encode = (text) => encodeURIComponent(text).replace(/[!'()*]/g, (c) => "%" + c.charCodeAt(0).toString(16).toUpperCase());

/** @param {string} path */
export const encodePath = (path) => encode(path).replaceAll("%2F", "/");

/** @param {Fields} fields */
const sorted = (fields) => Object.keys(fields).sort().flatMap((name) => (fields[name] === undefined ? [] : [[name, fields[name]]]));

/** @param {Fields} query */
export const encodeQuery = (query) => sorted(query).map((pair) => pair.map(encode).join("=")).join("&");

/** @param {Signer} signer */
const timestamp = (signer) => new Date(signer.time).toISOString().replace(/[-:]|\.\d+/g, "");

/** @param {Signer} signer */
const scope = (signer) => [timestamp(signer).slice(0, 8), signer.region, signer.service, "aws4_request"];

/**
 * Returns the path and the query as they are sent. A browser would resolve the dots of a key such as "a/../b", and so name another
 * object. Escaped slashes keep it from that, and the gateway reads them as slashes.
 * @param {Target} target
 */
function address({ path, query = {} }) {
  const sent = /\/\.\.?(\/|$)/.test(path) ? "/" + encode(path.slice(1)) : encodePath(path);
  return [sent, encodeQuery(query)].filter(Boolean).join("?");
}

/**
 * @param {Signer} signer
 * @param {Target} target Its headers have names in lower case.
 * @param {string} payloadHash
 */
function sign(signer, { method, host, path, query = {}, headers }, payloadHash) {
  const all = sorted({ ...headers, host }), names = all.map(([name]) => name).join(";");
  const request = [method, encodePath(path), encodeQuery(query), ...all.map((pair) => pair.join(":")), "", names, payloadHash];
  const text = [algorithm, timestamp(signer), scope(signer).join("/"), hex(sha256(request.join("\n")))].join("\n");
  const key = scope(signer).reduce(hmac, new TextEncoder().encode("AWS4" + signer.credentials.secret));
  return { names, signature: hex(hmac(key, text)) };
}

/**
 * Returns the address and the headers of a signed request.
 * @param {Signer} signer
 * @param {Target} target
 * @param {string} payloadHash
 */
export function signRequest(signer, target, payloadHash) {
  const { id, token } = signer.credentials;
  const headers = { ...target.headers, "x-amz-content-sha256": payloadHash, "x-amz-date": timestamp(signer), "x-amz-security-token": token };
  const { names, signature } = sign(signer, { ...target, headers }, payloadHash);
  const authorization = `${algorithm} Credential=${[id, ...scope(signer)].join("/")}, SignedHeaders=${names}, Signature=${signature}`;
  return { address: address(target), headers: sorted({ ...headers, authorization }) };
}

/**
 * Returns the address of a request that anybody can make for some seconds.
 * @param {Signer} signer
 * @param {Target} target
 * @param {number} seconds
 */
export function presign(signer, target, seconds) {
  const query = {
    ...target.query,
    "X-Amz-Algorithm": algorithm,
    "X-Amz-Credential": [signer.credentials.id, ...scope(signer)].join("/"),
    "X-Amz-Date": timestamp(signer),
    "X-Amz-Expires": String(seconds),
    "X-Amz-Security-Token": signer.credentials.token,
    "X-Amz-SignedHeaders": "host",
  };
  const { signature } = sign(signer, { ...target, query }, unsignedPayload);
  return address({ ...target, query: { ...query, "X-Amz-Signature": signature } });
}

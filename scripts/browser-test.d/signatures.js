// Compares the page's own hash and signatures with published vectors, and with those of Node.js.

import assert from "node:assert/strict";
import { createHash, createHmac } from "node:crypto";
import test from "node:test";

import { hex, hmac, sha256 } from "../../s3/browser/page/sha256.js";
import { presign, signRequest } from "../../s3/browser/page/sign.js";

test("SHA-256 has the sums of FIPS 180", () => {
  assert.equal(hex(sha256("abc")), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
  assert.equal(hex(sha256("a".repeat(1e6))), "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0");
});

test("HMAC has the sums of RFC 4231", () => {
  assert.equal(hex(hmac(new Uint8Array(20).fill(0x0b), "Hi There")), "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7");
  assert.equal(hex(hmac("Jefe", "what do ya want for nothing?")), "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
});

test("both agree with Node.js at each length around the size of a block", () => {
  for (let n = 0; n < 300; n++) {
    const bytes = Uint8Array.from({ length: n }, (_, i) => i * 167 + n), text = "ü😀".repeat(n);
    assert.equal(hex(sha256(bytes)), createHash("sha256").update(bytes).digest("hex"));
    assert.equal(hex(hmac(bytes, text)), createHmac("sha256", bytes).update(text).digest("hex"));
  }
});

test("version 4 has the signatures of Amazon's examples", () => {
  const credentials = { id: "AKIAIOSFODNN7EXAMPLE", secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY" };
  const signer = { credentials, region: "us-east-1", service: "s3", time: Date.UTC(2013, 4, 24) };
  const target = { method: "GET", host: "examplebucket.s3.amazonaws.com", path: "/test.txt" };
  const { headers } = signRequest(signer, { ...target, headers: { range: "bytes=0-9" } }, hex(sha256("")));
  assert.match(Object.fromEntries(headers).authorization, /Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41$/);
  assert.match(presign(signer, target, 86400), /X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404/);
});

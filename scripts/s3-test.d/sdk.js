// Streams, parts and presigned URLs of the AWS SDK for JavaScript.
const assert = require("node:assert");
const { Readable } = require("node:stream");
const { S3, PutObjectCommand } = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const client = new S3({ endpoint: process.env.AWS_ENDPOINT_URL, region: "auto", forcePathStyle: true });
const data = require("node:crypto").randomBytes(6 << 20);
const target = { Bucket: "web", Key: "a b+é" };

function* pieces() {
  for (let at = 0; at < data.length; at += 1400) yield data.subarray(at, at + 1400);
}

const ways = [
  () => client.putObject({ ...target, Body: data }),
  () => client.putObject({ ...target, Body: Readable.from(pieces()), ContentLength: data.length }),
  () => new Upload({ client, params: { ...target, Body: Readable.from(pieces()) } }).done(),
  async () => fetch(await getSignedUrl(client, new PutObjectCommand(target)), { method: "PUT", body: data }),
];

(async () => {
  for (const put of ways) {
    await put();
    const got = await client.getObject(target);
    assert(data.equals(await got.Body.transformToByteArray()), String(put));
    await client.deleteObjects({ Bucket: target.Bucket, Delete: { Objects: [{ Key: target.Key }] } });
  }
})();

// Serves a page that uploads by a presigned URL and by a form. The arguments are the browser's command.
const { S3, PutObjectCommand } = require("@aws-sdk/client-s3");
const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

// It runs in the browser. Uploads in parts need the ETag.
async function upload(url, post) {
  const file = new Blob(["from a page"], { type: "image/png" });
  const put = await fetch(url, { method: "PUT", body: file });
  const form = new FormData();
  for (const [name, value] of Object.entries({ ...post.fields, file })) form.append(name, value);
  const posted = await fetch(post.url, { method: "POST", body: form });
  return [put.status, put.headers.has("ETag"), posted.status];
}

(async () => {
  const client = new S3({ endpoint: process.env.AWS_ENDPOINT_URL, forcePathStyle: true });
  const signed = [await getSignedUrl(client, new PutObjectCommand({ Bucket: "web", Key: "put" })), await createPresignedPost(client, { Bucket: "web", Key: "form" })];
  process.exitCode = 1;
  require("node:http").createServer((request, reply) => {
    reply.setHeader("Content-Type", "text/html");
    reply.end(`<script>(${upload})(...${JSON.stringify(signed)}).catch(String).then(result => fetch("/done/" + result))</script>`);
    if (request.url.startsWith("/done/")) {
      console.log(request.url);
      process.exitCode = request.url === "/done/200,true,204" ? 0 : 1;
      browser.kill();
    }
  }).listen(8081, "127.0.0.1");
  const browser = require("node:child_process").spawn(process.argv[2], [...process.argv.slice(3), "http://127.0.0.1:8081/"], { stdio: "ignore" });
  browser.on("exit", () => process.exit());
})();

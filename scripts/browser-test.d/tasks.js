// Chromium does each task of the page. The AWS SDK prepares the buckets, and checks what has become of them.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { dirname, resolve } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { S3 } from "@aws-sdk/client-s3";

import { admin, launch, pageURL, s3URL, signIn } from "./chromium.js";

/** @import { BrowserContextOptions, Locator, Page } from "playwright-core" */
/** @import { Key } from "./chromium.js" */

const patience = 60_000;
const browser = await launch();
const s3 = new S3({ endpoint: s3URL, region: "us-east-1", forcePathStyle: true, credentials: { accessKeyId: admin.id, secretAccessKey: admin.secret } });
after(() => browser.close());

/** @type {(Bucket: string, Key: string, Body?: string | Buffer, more?: object) => Promise<unknown>} */
const put = (Bucket, Key, Body = Key, more = {}) => s3.putObject({ Bucket, Key, Body, ...more });
/** @type {(Bucket: string, Key: string) => Promise<Buffer>} */
const get = async (Bucket, Key) => Buffer.from((await (await s3.getObject({ Bucket, Key })).Body?.transformToByteArray()) ?? []);
/** @param {string} Bucket */
const keysIn = async (Bucket) => ((await s3.listObjectsV2({ Bucket, EncodingType: "url" })).Contents ?? []).map((o) => decodeURIComponent(o.Key ?? ""));
/** @param {string} Bucket */
const unfinishedIn = async (Bucket) => (await s3.listMultipartUploads({ Bucket })).Uploads?.length ?? 0;

/** @type {(Bucket: string, keys?: string[], versions?: boolean) => Promise<void>} */
async function makeBucket(Bucket, keys = [], versions = false) {
  await s3.createBucket({ Bucket });
  if (versions) await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  for (let i = 0; i < keys.length; i += 40) await Promise.all(keys.slice(i, i + 40).map((key) => put(Bucket, key)));
}

/** @param {string[]} args */
const dfs = (...args) => execFileSync("dfs", args, { encoding: "utf8", stdio: "pipe" });

/** @type {(name: string, ...flags: string[]) => Key & {variables: string}} */
function addKey(name, ...flags) {
  const variables = dfs("s3", "key", "add", name, "--user", "0", "--path", "/", ...flags);
  const [id, secret] = ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY"].map((variable) => variables.match(`AWS_${variable}=(.*)`)?.[1] ?? "");
  return { id, secret, variables };
}

/** @type {(name: string, content: string | Buffer) => string} */
function localFile(name, content) {
  const path = resolve("files", name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
  return path;
}

/** @type {(read: () => Promise<unknown>, want: unknown) => Promise<void>} */
async function becomes(read, want) {
  for (const end = Date.now() + patience; ; await sleep(100)) {
    try {
      return assert.deepEqual(await read(), want);
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

/** @type {(scope: Page | Locator, name: string) => Locator} */
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
/** @type {(page: Page, names: string[]) => Promise<void>} */
const lists = (page, names) => becomes(() => page.locator("#rows .name").allTextContents(), names);
/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
const shows = (page, text) => page.getByText(text).filter({ visible: true }).first().waitFor();
/** @type {(page: Page, name: string) => Promise<unknown>} */
const screenshot = async (page, name) => process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });

/** @type {(page: Page, paths: string | string[], label?: string) => Promise<void>} */
async function upload(page, paths, label = "Upload files") {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button(page, label).click()]);
  await chooser.setFiles(paths);
}

/** @type {(page: Page, from: Locator) => Promise<{name: string, content: Buffer, url: string}>} */
async function download(page, from) {
  const [got] = await Promise.all([page.waitForEvent("download"), from.click()]);
  return { name: got.suggestedFilename(), content: readFileSync(await got.path()), url: got.url() };
}

/** @param {Page} page */
async function deleteAll(page) {
  await page.getByLabel("Select all").check();
  await page.getByRole("button", { name: /^Delete \d/ }).click();
  await button(page.locator("#question"), "Delete").click();
}

/** @type {(page: Page, bytesPerSecond: number) => Promise<() => Promise<void>>} */
async function throttle(page, uploadThroughput) {
  const protocol = await page.context().newCDPSession(page);
  await protocol.send("Network.enable");
  await protocol.send("Network.emulateNetworkConditions", { offline: false, latency: 0, downloadThroughput: -1, uploadThroughput });
  return () => protocol.detach();
}

/**
 * Runs a task in a new profile. It fails if the page asks another origin, breaks its policy, or runs an alert from a name.
 * @param {string} name
 * @param {(page: Page, open: (place: string, key?: Key) => Promise<void>) => Promise<void>} work
 * @param {BrowserContextOptions} [options]
 */
function task(name, work, options = {}) {
  test(name, async () => {
    const context = await browser.newContext({ viewport: { width: 1100, height: 720 }, locale: "en-GB", baseURL: pageURL, ...options });
    context.setDefaultTimeout(patience);
    const page = await context.newPage();
    /** @type {string[]} */
    const faults = [];
    page.on("request", (r) => r.isNavigationRequest() || new URL(r.url()).origin === new URL(page.url()).origin || faults.push(r.url()));
    page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()));
    page.on("pageerror", (error) => /^(Type|Reference|Range|URI)Error/.test(error.name) && faults.push(String(error.stack)));
    page.on("dialog", (dialog) => (dialog.type() === "beforeunload" || faults.push(dialog.message()), dialog.accept()));
    try {
      await work(page, async (place, key = admin) => {
        await page.goto("/#/" + place);
        await signIn(page, key);
        await page.locator("#listing[aria-busy=false]").waitFor();
      });
      assert.deepEqual(faults, []);
    } catch (error) {
      console.log(faults, await page.locator("body").innerText());
      throw error;
    } finally {
      await context.close();
    }
  });
}

task("signing in and out, without TLS and with a wrong clock", async (page) => {
  const key = addKey("ann");
  /** @type {string[]} */
  const sent = [];
  page.on("request", (r) => sent.push(JSON.stringify([r.url(), r.headers(), r.postData()])));
  await page.clock.setSystemTime(Date.UTC(2001, 0, 1));
  await page.goto("/");
  assert.equal(await page.evaluate(() => isSecureContext || !!crypto.subtle), false);
  await shows(page, "Use the S3 key");
  await page.keyboard.press("Escape");
  await screenshot(page, "sign-in");
  await signIn(page, { id: "nobody", secret: "x" });
  await shows(page, "There is no key with this ID");
  await signIn(page, { id: key.id, secret: "wröng" });
  await shows(page, "The secret key is wrong");
  await signIn(page, { id: "äö\u2603", secret: "x" });
  await shows(page, "There is no key with this ID");

  await page.getByLabel("Access key ID").evaluate((input, text) => {
    const clipboardData = new DataTransfer();
    clipboardData.setData("text", text);
    input.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
  }, key.variables);
  await button(page, "Sign in").click();
  await shows(page, "aws s3 mb");
  await page.reload();
  await shows(page, key.id);
  const kept = await page.evaluate(() => JSON.stringify([{ ...sessionStorage }, { ...localStorage }, document.cookie]));
  assert.match(kept, /token.*\},\{\},""\]$/);
  assert(![kept, ...sent].some((text) => text.includes(key.secret)));

  const other = await page.context().newPage();
  await other.goto("/");
  await shows(other, "Use the S3 key");
  await button(page, "Sign out").click();
  await shows(page, "Use the S3 key");
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});

task("pages, search, and deleting a folder of several pages", async (page, open) => {
  const names = Array.from({ length: 1050 }, (_, i) => "n" + String(i).padStart(4, "0"));
  await makeBucket("pages", ["top", "many-more", "many/sub/x", ...names.map((name) => "many/" + name)]);
  await open("");
  await page.getByRole("searchbox").fill("Pag");
  await lists(page, ["pages"]);
  await page.getByRole("link", { name: "pages" }).click();
  await page.getByRole("link", { name: "many" }).click();
  await lists(page, names.slice(0, 200));
  await button(page, "Next").click();
  await lists(page, names.slice(200, 400));
  await button(page, "Previous").click();
  await lists(page, names.slice(0, 200));
  await page.getByRole("searchbox").fill("n104");
  await lists(page, names.slice(1040));
  await page.reload();
  await lists(page, names.slice(1040));
  await page.getByRole("searchbox").fill("zz");
  await shows(page, "No name begins with that.");
  await page.goBack();
  await lists(page, ["many", "many-more", "top"]);

  await page.getByLabel("Select many", { exact: true }).check();
  await button(page, "Delete 1").click();
  await shows(page, "you cannot undo this");
  await button(page, "Cancel").click();
  await button(page, "Delete 1").click();
  await button(page.locator("#question"), "Delete").click();
  await shows(page, "Deleted 1,051 objects.");
  await lists(page, ["many-more", "top"]);
  assert.deepEqual(await keysIn("pages"), ["many-more", "top"]);
  await page.goto("/#/missing/100%");
  await shows(page, "bucket does not exist");
});

task("uploads of files and folders, into a bucket with CORS rules for others", async (page, open) => {
  await makeBucket("uploads", ["taken.txt"]);
  await s3.putBucketCors({ Bucket: "uploads", CORSConfiguration: { CORSRules: [{ AllowedOrigins: ["http://other.test"], AllowedMethods: ["GET"] }] } });
  await open("uploads/");
  await upload(page, [localFile("empty", ""), localFile("a b+c%é&<.txt", "odd"), localFile("taken.txt", "new")]);
  await shows(page, "Uploaded 2 of 3 files");
  assert.equal(String(await get("uploads", "taken.txt")), "taken.txt");
  await button(page, "Replace 1 file").click();
  await shows(page, "Uploaded 3 files");
  assert.equal(String(await get("uploads", "taken.txt")), "new");
  assert.equal((await s3.headObject({ Bucket: "uploads", Key: "a b+c%é&<.txt" })).ContentType, "text/plain");

  localFile("tree/deep/er/leaf", "leaf");
  await upload(page, dirname(localFile("tree/top", "top")), "Upload folder");
  await shows(page, "Uploaded 2 files");
  await button(page, "New folder").click();
  await page.getByLabel("Name", { exact: true }).fill(" made ");
  await button(page, "Create").click();
  await lists(page, ["made", "tree", "a b+c%é&<.txt", "empty", "taken.txt"]);

  await page.getByRole("link", { name: "made" }).click();
  await shows(page, "This folder is empty");
  const dropped = Array.from({ length: 120 }, (_, i) => localFile("drop/sub/" + i, "x")); // Chromium gives 100 names at a time
  const protocol = await page.context().newCDPSession(page), data = { items: [], files: [resolve("files/drop")], dragOperationsMask: 1 };
  for (const type of /** @type {const} */ (["dragEnter", "dragOver", "drop"])) await protocol.send("Input.dispatchDragEvent", { type, x: 500, y: 400, data });
  await shows(page, "Uploaded 120 files");
  const keys = await keysIn("uploads");
  assert.equal(keys.filter((key) => key.startsWith("made/drop/sub/")).length, dropped.length);
  assert.deepEqual(keys.filter((key) => key.startsWith("tree/")), ["tree/deep/er/leaf", "tree/top"]);
});

task("a large upload: progress, a lost network, cancelling and replacing", async (page, open) => {
  const content = randomBytes((33 << 20) + 1), file = localFile("film.mp4", content);
  const inProgress = () => page.locator("#uploads-list").getByText(/^[1-9]\d? %$/).waitFor();
  await makeBucket("films");
  await open("films/");
  const restore = await throttle(page, 2 << 20);
  await upload(page, file);
  await inProgress();
  await screenshot(page, "upload");
  assert.equal(await unfinishedIn("films"), 1);
  await button(page, "Cancel").click();
  await becomes(() => unfinishedIn("films"), 0);
  assert.deepEqual(await keysIn("films"), []);

  await upload(page, file);
  await inProgress();
  await restore();
  await Promise.all([page.waitForEvent("requestfailed"), page.context().setOffline(true)]);
  await page.context().setOffline(false);
  await shows(page, "Uploaded 1 file");
  assert.match((await s3.headObject({ Bucket: "films", Key: "film.mp4" })).ETag ?? "", /-5"$/);
  const got = await download(page, button(page, "Download film.mp4"));
  assert(got.name === "film.mp4" && got.url.startsWith(s3URL) && got.content.equals(content));

  await upload(page, localFile("film.mp4", content.subarray(0, 9 << 20)));
  await button(page, "Replace 1 file").click();
  await shows(page, "Uploaded 1 file");
  assert((await get("films", "film.mp4")).equals(content.subarray(0, 9 << 20)));
});

task("an ordinary user's folder from a mount: permissions, a full quota, and deleting", async (page, open) => {
  execFileSync("sh", ["-ec", `mkdir -p mount/home/work/tree/a/empty mount/home/work/tree/b; cd mount/home/work
    echo text | tee tree/a/f tree/b/f >secret; chown -R 65534:65534 ..; chown 0 secret; chmod 600 secret`]);
  dfs("s3", "bucket", "add", "work", "/home/work");
  dfs("quota", "set", "mount/home", "10M");
  await open("", addKey("user", "--user", "65534", "--path", "/home"));
  await lists(page, ["work"]);
  await page.getByRole("link", { name: "work" }).click();
  await button(page, "Download secret").click();
  await shows(page, "Your key is not allowed to do this.");

  const content = randomBytes(17 << 20);
  await upload(page, localFile("big", content));
  await shows(page, /quota .* is full/);
  dfs("quota", "set", "mount/home", "100M");
  await button(page, "Try again").click();
  await shows(page, "Uploaded 1 file");
  assert(readFileSync("mount/home/work/big").equals(content) && statSync("mount/home/work/big").uid === 65534);

  await page.getByLabel("Select tree").check();
  await button(page, "Delete 1").click();
  await button(page.locator("#question"), "Delete").click();
  await lists(page, ["big", "secret"]);
});

task("behind a mapped port the page works, and says what downloads need", async (page, open) => {
  const proxy = createServer((client) => {
    const gateway = connect(9001, "10.0.0.1");
    for (const socket of [client, gateway]) socket.unref().on("error", () => {});
    client.pipe(gateway).pipe(client);
  });
  await once(proxy.unref().listen(8080, "10.0.0.1"), "listening");
  await makeBucket("mapped", ["file"]);
  await open("mapped/");
  await download(page, button(page, "Download file"));
  await shows(page, "--browser-endpoint");
}, { baseURL: "http://10.0.0.1:8080" });

task("versions come back, also those of a deleted folder", async (page, open) => {
  await makeBucket("drafts", ["plan.txt.bak", "gone/deep/note"], true);
  for (let i = 0; i < 53; i++) await put("drafts", "plan.txt", "draft " + i);
  await open("drafts/");
  await button(page, "plan.txt").click();
  const versions = page.locator("#versions li"), first = versions.last();
  await becomes(() => versions.count(), 50);
  await button(page, "Older versions").click();
  await becomes(() => versions.count(), 53);
  assert.equal(String((await download(page, first.getByRole("button", { name: "Download" }))).content), "draft 0");
  await first.getByRole("button", { name: "Restore" }).click();
  await shows(page, "Restored plan.txt");
  assert.equal(String(await get("drafts", "plan.txt")), "draft 0");
  await button(page.locator("#details"), "Delete").click();
  await shows(page, "can bring the files back");
  await button(page.locator("#question"), "Delete").click();
  await lists(page, ["gone", "plan.txt.bak"]);
  await deleteAll(page);
  await shows(page, "This folder is empty");

  await page.getByLabel("Show deleted").check();
  await lists(page, ["gone", "plan.txt", "plan.txt.bak"]);
  await screenshot(page, "deleted");
  await page.getByRole("link", { name: "gone" }).click();
  await page.getByRole("link", { name: "deep" }).click();
  await button(page, "note").click();
  await page.getByRole("button", { name: "Restore" }).click();
  await shows(page, "Restored note");
  assert.deepEqual(await keysIn("drafts"), ["gone/deep/note"]);
});

task("links work without a key, and a long one outlasts the session", async (page, open) => {
  await makeBucket("shared", ["a report.txt"]);
  await open("shared/");
  await button(page, "a report.txt").click();
  await shows(page, "There are no older versions");
  const link = async () => (await shows(page, "can read the file with this link"), new URL(await page.getByLabel("Link", { exact: true }).inputValue()));
  await button(page, "Make a link").click();
  const short = await link();
  assert.deepEqual([short.origin, short.searchParams.get("X-Amz-Expires"), await (await fetch(short)).text()], [s3URL, "3600", "a report.txt"]);
  await button(page, "Copy").click();
  await shows(page, "The link is copied.");

  await page.getByLabel("Valid for").selectOption("7 days");
  await page.getByLabel("outlasts").fill("wrong");
  await button(page, "Make a link").click();
  await shows(page, "The secret key is wrong");
  await page.getByLabel("outlasts").fill(admin.secret);
  await button(page, "Make a link").click();
  const long = await link();
  assert.deepEqual([long.searchParams.has("X-Amz-Security-Token"), long.searchParams.get("X-Amz-Expires"), (await fetch(long)).status], [false, "604800", 200]);
});

task("hostile names, tags and metadata stay text, and name the right object", async (page, open) => {
  const markup = "<img src=x onerror=alert(1)>";
  /** @type {Record<string, string>} Each name, and how it looks if that differs. */
  const names = {
    [markup]: "", "\"'&amp;]]>": "", "javascript:alert(1)": "", "a+b %2F%?#=*(!)": "", "  two  spaces ": "", "back\\slash": "", "日本語😀": "", ["long".repeat(200)]: "",
    "x\u202Efdp.exe": "x\\u202Efdp.exe", "line\r\nbreak\u0001": "line\\u000D\\u000Abreak\\u0001", "a?versionId=1": "",
  };
  const folders = [markup, "?#%41 +", ".", "..", ""];
  await makeBucket("hostile", [...Object.keys(names), ...Object.keys(names), ...folders.map((folder) => `in/to/${folder}/leaf`), "in/leaf", "in/to/leaf", "/lead"], true);
  await put("hostile", markup, markup, { Metadata: { note: markup }, ContentType: markup });
  await s3.putObjectTagging({ Bucket: "hostile", Key: markup, Tagging: { TagSet: [{ Key: "javascript:alert", Value: "a=b+c/d" }] } });
  await open("hostile/");
  await screenshot(page, "hostile");
  for (const [name, looks] of Object.entries(names)) {
    await page.locator("#rows .entry").nth((await page.locator("#rows .name").allTextContents()).indexOf(looks || name)).click();
    await becomes(() => page.locator("#details-title").textContent(), looks || name);
    if (name === markup) await becomes(async () => (await page.locator("#facts dd").allTextContents()).slice(3), [markup, markup, "a=b+c/d"]);
    assert.equal(String((await download(page, button(page.locator("#details"), "Download"))).content), name);
    await page.getByRole("button", { name: "Restore" }).last().click();
    await shows(page, "Restored");
    await page.keyboard.press("Escape");
  }
  for (const folder of folders) {
    await page.goto("/#/hostile/in/to/");
    await page.locator("#rows").getByRole("link", { name: folder || "/", exact: true }).click();
    await lists(page, ["leaf"]);
    assert.equal(String((await download(page, button(page, "Download leaf"))).content), `in/to/${folder}/leaf`);
    await upload(page, localFile("new", folder));
    await lists(page, ["leaf", "new"]);
    assert.equal(String(await get("hostile", `in/to/${folder}/new`)), folder);
  }
  assert.equal(await page.locator("main img, dialog img").count(), 0);
  await page.goto("/#/hostile/");
  await shows(page, "back\\slash");
  await deleteAll(page);
  await shows(page, "This folder is empty");
  assert.deepEqual(await keysIn("hostile"), []);
});

task("an uploaded HTML file runs at another origin, and gets no credentials", async (page, open) => {
  const script = `fetch("${pageURL}/settings.json").then(() => "read", () => "refused").then((answer) => { document.title = [origin, sessionStorage.length, opener, answer].map(String).join() })`;
  await makeBucket("site");
  await open("site/");
  await upload(page, localFile("index.html", `<script>${script}</script><iframe src="${pageURL}"></iframe>`));
  await button(page, "index.html").click();
  const [tab] = await Promise.all([page.context().waitForEvent("page"), button(page, "Open").click()]);
  await becomes(() => tab.title(), `${s3URL},0,null,refused`);
  assert.equal(await tab.frames()[1].locator("#sign-in").count(), 0);
  assert.equal((await tab.goto(tab.url().replace(s3URL, pageURL)))?.status(), 404);
  await tab.goto(pageURL);
  await assert.rejects(tab.evaluate(() => (document.body.innerHTML = "<b>")), /TrustedHTML/);
});

task("a read-only key reads, and is told why it cannot write", async (page, open) => {
  await makeBucket("archive", ["kept", "kept"], true);
  await open("archive/", addKey("reader", "--ro"));
  assert.equal(String((await download(page, button(page, "Download kept"))).content), "kept");
  await upload(page, [localFile("small", randomBytes(5 << 20)), localFile("large", randomBytes(9 << 20))]);
  await shows(page, "Uploaded 0 of 2 files");
  assert.equal(await page.locator("#uploads-list").getByText(/read-only|not allowed/).count(), 2);
  await deleteAll(page);
  await page.locator("#message").getByText(/read-only|not allowed/).waitFor();
  await screenshot(page, "read-only");
  await button(page, "kept").click();
  await page.getByRole("button", { name: "Restore" }).click();
  await page.locator("#details .message").getByText(/read-only|not allowed/).waitFor();
  assert.equal((await s3.listObjectVersions({ Bucket: "archive" })).Versions?.length, 2);
  assert.deepEqual(await keysIn("archive"), ["kept"]);
});

task("keys that may only write, or only add", async (page, open) => {
  await makeBucket("inbox", ["first"]);
  await open("", addKey("sender", "--policy", "writeonly"));
  await page.getByRole("searchbox").fill("Inbox");
  await page.getByRole("link", { name: "inbox" }).click();
  await shows(page, "Cannot list this.");
  await upload(page, [localFile("small", "x"), localFile("large", randomBytes(9 << 20))]);
  await shows(page, "Uploaded 2 files");
  await button(page, "Sign out").click();
  await shows(page, "Use the S3 key");

  await open("inbox/", addKey("adder", "--policy", "addonly"));
  await upload(page, localFile("first", "second"));
  await button(page, "Replace 1 file").click();
  await shows(page, "but not replace them");
  assert.equal(String(await get("inbox", "first")), "first");
});

task("an upload continues after its credentials have expired, but not with a removed key", async (page, open) => {
  const key = addKey("brief"), content = randomBytes(9 << 20);
  await makeBucket("late", ["old"]);
  await open("late/", key);
  // The page believes that these credentials last, so it is the gateway that refuses them.
  await page.evaluate(async ({ id, secret, module }) => {
    const { assumeRole, currentSession } = await import(module);
    Object.assign(await currentSession(), await assumeRole(id, secret, 3), { ends: Infinity });
  }, { ...key, module: "/session.js" });
  const restore = await throttle(page, 2 << 20);
  await upload(page, localFile("slow", content));
  await shows(page, "Your session has ended");
  await restore();
  await screenshot(page, "expired");
  await signIn(page, key);
  await shows(page, "Uploaded 1 file");
  assert((await get("late", "slow")).equals(content));

  await lists(page, ["old", "slow"]);
  dfs("s3", "key", "remove", "brief");
  await page.reload();
  await shows(page, "Your session has ended");
  await signIn(page, key);
  await shows(page, "There is no key with this ID");
  await signIn(page, admin);
  await lists(page, ["old", "slow"]);
  assert.equal(await page.locator("#who").textContent(), admin.id);
});

task("the keyboard alone does it all", async (page) => {
  const { keyboard } = page;
  /** @param {Locator} target */
  async function tabTo(target) {
    for (let n = 0; !(await target.evaluate((e) => e === document.activeElement)); n++) {
      assert(n < 40, "Tab does not reach " + target);
      await keyboard.press("Tab");
    }
  }
  /** @param {Locator} target */
  const press = (target) => tabTo(target).then(() => keyboard.press("Enter"));
  await makeBucket("keys", ["d/one", "d/one"], true);
  await page.goto("/");
  await shows(page, "Use the S3 key");
  await keyboard.type(admin.id);
  await keyboard.press("Tab");
  await keyboard.type(admin.secret + "\n");
  await shows(page, "aws s3 mb");
  await keyboard.type("/key");
  await lists(page, ["keys"]);
  await press(page.getByRole("link", { name: "keys" }));
  await press(page.getByRole("link", { name: "d", exact: true }));
  await lists(page, ["one"]);
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(button(page, "Upload files"))]);
  await chooser.setFiles(localFile("two", "2"));
  await lists(page, ["one", "two"]);
  await Promise.all([page.waitForEvent("download"), press(button(page, "Download two"))]);
  await press(button(page, "one"));
  await press(button(page, "Make a link"));
  await shows(page, "can read the file");
  await press(page.getByRole("button", { name: "Restore" }));
  await shows(page, "Restored one");
  await keyboard.press("Escape");
  await becomes(() => page.evaluate(() => document.activeElement?.textContent), "one");
  await tabTo(page.getByLabel("Select one"));
  await keyboard.press("Space");
  await press(button(page, "Delete 1"));
  await press(button(page.locator("#question"), "Delete"));
  await lists(page, ["two"]);
});

/** @param {string} Bucket */
async function makeExample(Bucket) {
  await makeBucket(Bucket, ["2026/contracts/a", "2026/photos/a", "2026/scans/a"], true);
  const sizes = { "Annual report.pdf": 2_480_000, "budget.xlsx": 48_200, "Minutes of the meeting on 12 March, with all remarks.docx": 31_500, "logo.png": 212_000, "notes.txt": 840 };
  for (const [name, size] of Object.entries(sizes)) await put(Bucket, "2026/" + name, Buffer.alloc(size));
  await put(Bucket, "2026/budget.xlsx", Buffer.alloc(51_900), { Metadata: { author: "Ann" }, Tagging: "state=final", ContentType: "application/vnd.ms-excel" });
}

for (const [device, options] of Object.entries({ desk: {}, phone: { viewport: { width: 360, height: 740 }, isMobile: true, hasTouch: true, deviceScaleFactor: 2, colorScheme: /** @type {const} */ ("dark") } })) {
  task(`all fits the width of a ${device}`, async (page, open) => {
    const bucket = device === "desk" ? "team" : "team-phone";
    /** @param {string} name */
    async function fits(name) {
      const widths = await page.evaluate(() => [document.documentElement, ...document.querySelectorAll("dialog[open], .card")].map((e) => e.scrollWidth - e.clientWidth));
      assert(widths.every((beyond) => beyond <= 0), `${name}: ${widths}`);
      await screenshot(page, device === "desk" ? name : `${device}-${name}`);
    }
    await makeExample(bucket);
    await open("");
    await fits("buckets");
    await page.goto(`/#/${bucket}/2026/`);
    await page.getByLabel("Select notes.txt").check();
    await fits("folder");
    await button(page, "budget.xlsx").click();
    await button(page, "Make a link").click();
    await Promise.all(["can read the file", "final", "current"].map((text) => shows(page, text)));
    await fits("details");
    await button(page, "Close").click();
    await upload(page, [localFile("logo.png", "x"), localFile("unbroken".repeat(12), "x")]);
    await shows(page, "Uploaded 1 of 2 files");
    await button(page, "unbroken".repeat(12)).waitFor();
    await fits("conflict");
  }, options);
}

task("a gateway with TLS, a region, an endpoint and trimmed slashes", async (page, open) => {
  const endpoint = "https://localhost:7600";
  const flags = `--listen :7600 --browser-listen 7601 --browser-endpoint ${endpoint} --dir second --region eu-central-1 --trim-slashes --admin-listen=`;
  const gateway = spawn("dfs-s3", flags.split(" "), { stdio: "ignore" });
  try {
    await makeBucket("secure", ["/lead", "lead"]);
    await becomes(async () => (await page.request.get("/")).status(), 200);
    await open("secure/");
    await upload(page, localFile("sent", "by TLS"));
    const got = await download(page, button(page, "Download sent"));
    assert(got.url.startsWith(endpoint) && String(got.content) === "by TLS");
    await page.getByLabel("Select /", { exact: true }).check();
    await button(page, "Delete 1").click();
    await button(page.locator("#question"), "Delete").click();
    await shows(page, "Deleted 0 objects.");
    assert.deepEqual(await keysIn("secure"), ["/lead", "lead", "sent"]);
  } finally {
    if (gateway.kill()) await once(gateway, "exit");
  }
}, { baseURL: "https://10.0.0.1:7601", ignoreHTTPSErrors: true });

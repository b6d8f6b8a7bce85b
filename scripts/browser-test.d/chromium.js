// Chromium, and the server that scripts/browser-test has started.

import { execFileSync } from "node:child_process";

import { chromium } from "playwright-core";

/** @typedef {{id: string, secret: string}} Key */

export const pageURL = "http://10.0.0.1:9001";
export const s3URL = "http://10.0.0.1:9000";
export const admin = { id: "admin", secret: "admin-secret" };

export const launch = () => chromium.launch({ executablePath: execFileSync("which", ["chromium"], { encoding: "utf8" }).trim() });

/**
 * @param {import("playwright-core").Page} page
 * @param {Key} key
 */
export async function signIn(page, key) {
  const form = page.getByRole("dialog", { name: "Sign in" });
  await form.getByLabel("Access key ID").fill(key.id);
  await form.getByLabel("Secret key").fill(key.secret);
  await form.getByRole("button", { name: "Sign in" }).click();
}

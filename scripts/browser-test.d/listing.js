// Prints how long the page takes from a click on a large folder until it has drawn the first names.

import assert from "node:assert/strict";

import { admin, launch, pageURL, signIn } from "./chromium.js";

const [keys, rounds] = process.argv.slice(2).map(Number);
const browser = await launch();

/**
 * It runs in the browser, so that the time does not include Playwright's polling.
 * @param {HTMLElement} link
 * @returns {Promise<number>}
 */
function timeOfClick(link) {
  return new Promise((resolve) => {
    const began = performance.now();
    const look = () => (document.querySelector("#rows button, #listing[aria-busy=false] #no-rows:not(:empty)") ? setTimeout(() => resolve(performance.now() - began)) : requestAnimationFrame(look));
    link.click();
    look();
  });
}

/** Each round has a new tab, without caches. It returns NaN if the listing has failed. */
async function round() {
  const page = await browser.newPage();
  await page.goto(pageURL + "/#/large/");
  await signIn(page, admin);
  const milliseconds = await page.getByRole("link", { name: "many" }).evaluate(timeOfClick, undefined, { timeout: 0 });
  const shown = await page.locator("#rows tr").count();
  await page.close();
  return shown === Math.min(keys, 200) ? milliseconds : NaN;
}

// The leader sorts the folder at its first listing. That can take longer than the page waits.
const began = performance.now();
for (let tries = 1; Number.isNaN(await round()); tries++) assert(tries < 10, "the folder is never listed");
console.log(`${keys} keys, never listed before: ${((performance.now() - began) / 1000).toFixed(1)} s, with the sign-in`);
const times = [];
while (times.length < rounds) times.push(Math.round(await round()));
assert(!times.includes(NaN), "a listing has failed");
console.log(`${keys} keys, listed before: ${times.sort((a, b) => a - b)[rounds >> 1]} ms, the median of ${times.join(", ")}`);
await browser.close();

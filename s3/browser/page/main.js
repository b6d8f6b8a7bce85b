// Starts the page, and connects the events that concern all of it.

import { ask, byId, isAbort, messageOf, say } from "./dom.js";
import { loadSettings } from "./gateway.js";
import { load, place, showPlace } from "./listing.js";
import { pathOf } from "./s3.js";
import { call, currentSession } from "./session.js";
import { filesOf, upload } from "./uploads.js";

const folderPath = () => pathOf(place.bucket, place.folder);

// Each action of the user is an async function, so this shows all their failures.
addEventListener("unhandledrejection", (event) => {
  if (!isAbort(event.reason)) say(messageOf(event.reason), { failed: true });
});

for (const id of ["files", "folder"]) {
  const input = byId(id, HTMLInputElement);
  byId("upload-" + id).onclick = () => input.click();
  input.onchange = () => {
    upload(folderPath(), [...(input.files ?? [])].map((file) => ({ name: file.webkitRelativePath || file.name, file })));
    input.value = ""; // so that choosing the same files again is a change
  };
}

addEventListener("dragover", (event) => {
  if (!event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault(); // otherwise the browser would leave the page to show the file
  document.body.classList.add("dropping");
});
addEventListener("dragleave", () => document.body.classList.remove("dropping"));
addEventListener("drop", async (event) => {
  if (!event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault();
  document.body.classList.remove("dropping");
  if (!place.bucket) return say("Open a bucket first, and drop the files there.", { failed: true });
  const path = folderPath(), chosen = [];
  for await (const file of filesOf([...event.dataTransfer.items].flatMap((item) => item.webkitGetAsEntry() ?? []))) chosen.push(file);
  upload(path, chosen);
});

byId("new-folder").onclick = async () => {
  const path = folderPath(), answer = await ask({ title: "New folder", action: "Create", wantsName: true });
  if (answer === null) return;
  const parts = answer.split("/").map((part) => part.trim()).filter(Boolean);
  if (parts.length === 0 || parts.includes(".") || parts.includes("..")) throw new Error("A folder needs a name, other than one or two dots.");
  await call({ method: "PUT", path: path + parts.join("/") + "/" });
  say(`Created the folder ${parts.join("/")}.`);
  await load();
};

addEventListener("keydown", (event) => {
  if (event.key === "Escape") say("");
  if (event.key === "/" && !(event.target instanceof Element && event.target.closest("dialog, [type=search]"))) {
    event.preventDefault();
    byId("search").focus();
  }
});

// A message would otherwise cover the last rows for ever.
addEventListener("click", (event) => {
  const message = byId("message");
  if (!message.querySelector("button") && !(event.target instanceof Node && message.contains(event.target))) message.replaceChildren();
}, { capture: true });

async function start() {
  await loadSettings();
  byId("who").textContent = (await currentSession()).keyID;
  byId("main").hidden = byId("sign-out").hidden = false;
  addEventListener("hashchange", showPlace);
  addEventListener("keyschange", load);
  await showPlace();
}

start();

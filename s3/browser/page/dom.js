// Elements, texts for people, messages and questions. All text enters the page as text nodes, never as markup.

/**
 * Returns an element of index.html.
 * @template {HTMLElement} [T=HTMLElement]
 * @param {string} id
 * @param {new () => T} [type]
 */
export function byId(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof (type ?? HTMLElement))) throw new Error(`The page lacks its element ${id}.`);
  return /** @type {T} */ (found);
}

/**
 * Makes an element.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Partial<NoInfer<HTMLElementTagNameMap[K]>>} properties
 * @param {(Node | string)[]} children
 * @returns {NoInfer<HTMLElementTagNameMap[K]>}
 */
export function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

/** @param {string} name One of the symbols in index.html. */
export function icon(name) {
  const [svg, use] = ["svg", "use"].map((tag) => document.createElementNS("http://www.w3.org/2000/svg", tag));
  use.setAttribute("href", "#icon-" + name);
  svg.setAttribute("aria-hidden", "true");
  svg.append(use);
  return svg;
}

/**
 * Shows the characters that would hide or reorder a part of a name. Otherwise "x\u202Efdp.exe" would look like "xexe.pdf".
 * @param {string} text
 */
export const visible = (text) => text.replace(/[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu, (c) => "\\u" + c.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0"));

/** @param {string} text */
export const nameElement = (text) => element("span", { className: "name" }, visible(text));

/** @param {string} key */
export const baseName = (key) => key.slice(key.lastIndexOf("/") + 1);

/** @param {number} bytes */
export function formatSize(bytes) {
  const unit = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), 5);
  return unit === 0 ? `${bytes} B` : `${(bytes / 1024 ** unit).toFixed(1)} ${"KMGTP"[unit - 1]}iB`;
}

export const formatTime = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" }).format;

/** @type {(n: number, noun: string) => string} */
export const count = (n, noun) => `${n.toLocaleString()} ${noun}${n === 1 ? "" : "s"}`;

/**
 * Replaces the last message. An open dialog hides the rest of the page from screen readers, so it has a place of its own.
 * @param {string} text Empty: no message.
 * @param {{failed?: boolean, action?: HTMLElement}} [options]
 */
export function say(text, { failed = false, action } = {}) {
  const place = document.querySelector("dialog[open] .message") ?? byId("message");
  for (const other of document.querySelectorAll(".message")) other.replaceChildren();
  place.classList.toggle("failed", failed);
  if (text) place.append(visible(text), action ?? "");
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @param {unknown} error */
export const isAbort = (error) => error instanceof DOMException && error.name === "AbortError";

/**
 * Asks for a confirmation, or for a name. It returns null if the user cancels.
 * @param {{title: string, text?: string, action: string, wantsName?: boolean}} question
 * @returns {Promise<string | null>}
 */
export function ask({ title, text = "", action, wantsName = false }) {
  const dialog = byId("question", HTMLDialogElement), input = byId("question-input", HTMLInputElement);
  byId("question-title").textContent = visible(title);
  byId("question-text").textContent = text;
  Object.assign(byId("question-yes"), { textContent: action, className: wantsName ? "primary" : "danger" });
  byId("question-label").hidden = input.disabled = !wantsName;
  input.value = dialog.returnValue = "";
  byId("question-no").onclick = () => dialog.close();
  byId("question-form").onsubmit = (event) => {
    event.preventDefault();
    dialog.close("yes");
  };
  dialog.showModal();
  return new Promise((resolve) => (dialog.onclose = () => resolve(dialog.returnValue ? input.value : null)));
}

/** Tells the listing that keys have changed. */
export const announceChange = () => dispatchEvent(new Event("keyschange"));

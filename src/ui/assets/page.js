// Keeps a page live, searches as you type, and shows local times. Everything else works without it.
"use strict";

const byId = (id) => document.getElementById(id);
const streamUrl = document.currentScript.src.replace("@page.js", "@stream.js");
const isShared = "SharedWorker" in window;
const worker = isShared ? new SharedWorker(streamUrl).port : new Worker(streamUrl);
// A page that shows the result of a form cannot be rendered again.
const isFinal = document.querySelector("[data-final]") !== null;
const firstRights = document.body.dataset.rights;
let watched = document.body.dataset.watch;
let searches = 0;
let typing;
let isSubmitting = false;

// Every time is in UTC, as are those within the agent's sentences.
function utcTime(date) {
  return `${date.toISOString().slice(0, 19).replace("T", " ")} UTC`;
}

function addLocalTimes(root) {
  for (const time of root.querySelectorAll("time")) {
    time.title = new Date(time.dateTime).toLocaleString([], { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });
  }
}

// What makes a node the same one in the next version of the page. A row is known by its first link.
function identity(node) {
  if (!(node instanceof Element)) return node.nodeName;
  const link = node.matches("tr, li") ? node.querySelector("[id], a") : node;
  return `${node.nodeName} ${link?.getAttribute("id") ?? link?.getAttribute("href") ?? ""}`;
}

// Changes `shown` into `next`. Nodes that stay keep their focus, selection and scroll position.
function patch(shown, next) {
  if (shown.isEqualNode(next)) return;
  if (!(shown instanceof Element)) {
    shown.nodeValue = next.nodeValue;
    return;
  }
  if (shown.hasAttribute("data-keep")) return;
  for (const name of shown.getAttributeNames()) if (name !== "open" && !next.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of next.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  const unused = new Map();
  for (const child of shown.childNodes) {
    const key = identity(child);
    if (!unused.has(key)) unused.set(key, []);
    unused.get(key).push(child);
  }
  const pairs = [...next.childNodes].map((child) => [unused.get(identity(child))?.shift(), child]);
  for (const child of [...unused.values()].flat()) child.remove();
  let place = shown.firstChild;
  for (const [kept, child] of pairs) {
    if (kept) patch(kept, child);
    if (kept === place) place = place.nextSibling;
    else shown.insertBefore(kept ?? child, place);
  }
}

// Whether leaving would lose something. A form that came back from a failed save holds it as its initial text.
function hasUnsavedInput() {
  const form = byId("form");
  if (!form || byId("login")) return false;
  return [...form.elements].some((field) => {
    if (field.type === "checkbox") return field.name && field.checked !== field.defaultChecked;
    if (!["text", "textarea", "password"].includes(field.type)) return false;
    if (form.hasAttribute("data-posted")) return field.value !== "";
    // An input drops the line ends of its initial text.
    return field.value !== (field.type === "textarea" ? field.defaultValue : field.defaultValue.replace(/[\r\n]/g, ""));
  });
}

// Errors in JSON, YAML and rules name a line, so a text area says where its caret is.
function showCaret(area) {
  const about = byId(area.getAttribute("aria-describedby"));
  if (!about) return;
  const lines = area.value.slice(0, area.selectionStart).split("\n");
  about.dataset.caret = `Line ${lines.length}, column ${lines.at(-1).length + 1}`;
}

function indicate(tone, word) {
  Object.assign(byId("live"), { className: `status ${tone}`, textContent: word });
}

// Greys out the page, and says why. For the same cause, the first message stays.
function freeze(cause, text) {
  byId("page").classList.add("stale");
  const lost = byId("lost");
  if (lost.dataset.cause === cause) return;
  lost.dataset.cause = cause;
  Object.assign(lost, { className: `notice ${cause === "404" ? "warning" : "critical"}`, textContent: text });
}

function show(html) {
  const next = new DOMParser().parseFromString(html, "text/html");
  addLocalTimes(next);
  const { status, rights } = next.body.dataset;
  const isDenied = status === "403" || (rights !== firstRights && next.getElementById("hidden"));
  // What the token may no longer read disappears, unless that would lose what was typed.
  if (document.body.dataset.status === "200" && status !== "200" && (!isDenied || byId("editor") || hasUnsavedInput())) {
    patch(byId("notices"), next.getElementById("notices"));
    const [now, reason] = [utcTime(new Date()), next.getElementById("reason")?.textContent];
    const hasOutage = document.querySelector("#notices .critical");
    const failure = () => (hasOutage ? "" : `Not updated since ${now}: ${reason.replace(/\.?$/, ".")}`);
    const cause = status === "404" ? `This was found gone${isDenied ? " or hidden by ACLs" : ""} at ${now}.` : failure();
    return freeze(status, `${cause} What you see is its last known state.`);
  }
  const [focused, { scrollX, scrollY }] = [document.activeElement, window];
  byId("lost").replaceWith(next.getElementById("lost").cloneNode());
  document.title = next.title;
  patch(document.body, next.body);
  if (focused !== document.activeElement) {
    // Its row has moved.
    focused.focus({ preventScroll: true });
    scrollTo(scrollX, scrollY);
  }
}

function watch() {
  if (!isFinal) worker.postMessage(isShared || !document.hidden ? watched : null);
}

async function search(form) {
  const number = ++searches;
  const url = new URL(location.pathname, location);
  url.search = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
  // If the agent cannot be reached, the stream says so, and brings the result later.
  const html = await fetch(url).then((response) => response.headers.get("content-type")?.includes("html") && response.text()).catch(() => null);
  if (number !== searches) return;
  history.replaceState(null, "", url);
  watched = watched.split("?")[0] + url.search;
  if (html) show(html);
  watch();
}

async function copy(button) {
  const code = button.previousElementSibling;
  getSelection().selectAllChildren(code);
  // The clipboard's API exists only with HTTPS and on localhost.
  const isCopied = (await navigator.clipboard?.writeText(code.textContent).then(() => true, () => false)) || document.execCommand("copy");
  button.textContent = isCopied ? "Copied" : "Selected";
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

worker.onmessage = ({ data: { page, html, lostSince, isPaused } }) => {
  if (lostSince) {
    indicate("critical", "offline");
    freeze("lost", `The agent has not answered since ${utcTime(new Date(lostSince))}. What you see is the last known state.`);
  } else if (isPaused) {
    indicate("maintenance", "paused");
    freeze("paused", "Too many tabs are open. This one is paused until you return to it.");
    addEventListener("focus", watch, { once: true });
  } else if (page === watched) {
    show(html);
    if (document.querySelector(".stale, #notices .critical")) indicate("warning", "not current");
    else indicate("passing", "live");
  }
};

addEventListener("pageshow", () => {
  isSubmitting = false;
  watch();
});
addEventListener("submit", ({ target }) => (isSubmitting = target.id === "form"));
addEventListener("beforeunload", (event) => {
  if (!isSubmitting && hasUnsavedInput()) event.preventDefault();
  isSubmitting = false;
});
for (const type of ["keyup", "click"]) addEventListener(type, ({ target }) => target.matches("textarea") && showCaret(target));
addEventListener("pagehide", () => worker.postMessage(null));
document.addEventListener("visibilitychange", () => (isShared && document.hidden) || watch());
addEventListener("input", ({ target }) => {
  if (target.matches("select")) target.toggleAttribute("data-keep", true);
  if (!target.closest("#search")) return;
  clearTimeout(typing);
  typing = setTimeout(search, 100, target.form);
});
addEventListener("click", ({ target }) => {
  if (target.matches(".copy")) copy(target);
  if (target.matches("a.login") && hasUnsavedInput()) target.target = "_blank";
  if (!target.closest(".switch")) document.querySelector(".switch").open = false;
});
addEventListener("keydown", (event) => {
  if (event.key === "Escape") document.querySelector(".switch").open = false;
  if (event.key === "/" && byId("search") && !event.target.matches("input, textarea, select")) {
    event.preventDefault();
    byId("search").elements.filter.focus();
  }
});

addLocalTimes(document);
// A reload must not post the form again.
if (isFinal) history.replaceState(null, "", location.href);
// A reload or a bookmark must not repeat "Saved".
if (location.search.startsWith("?done=")) history.replaceState(null, "", location.pathname);

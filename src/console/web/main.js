// The frame around the pages: session, navigation, and the refresh of the current page.

import { ApiError, adoptLinkedToken, call, linkedToken, messageOf, setToken } from "./api.js";
import { h, render } from "./dom.js";
import { balancer } from "./pages/balancer.js";
import { broker } from "./pages/broker.js";
import { cluster } from "./pages/cluster.js";
import { doctor } from "./pages/doctor.js";
import { groups } from "./pages/groups.js";
import { forgetSamples, latency } from "./pages/latency.js";
import { closed, login } from "./pages/login.js";
import { mirrors } from "./pages/mirrors.js";
import { schemas } from "./pages/schemas.js";
import { security } from "./pages/security.js";
import { topics } from "./pages/topics.js";
import { transactions } from "./pages/transactions.js";
import { badge, banner, button, empty, header, icon } from "./widgets.js";

/** @import {Child} from "./dom.js" */
/** @import {Icon} from "./widgets.js" */
/** @typedef {{user: string | null, node: number, writable: boolean, may_grant: boolean}} Viewer */
/** @typedef {{login: "token" | "password" | "user", mechanisms: string[], viewer: Viewer | null}} Session */

/** @type {[Icon, string, (page: Page) => void][]} */
const SECTIONS = [
  ["cluster", "Cluster", (page) => (page.path[1] ? broker(page) : cluster(page))],
  ["balancer", "Balancer", balancer],
  ["latency", "Latency", latency],
  ["topics", "Topics", topics],
  ["schemas", "Schemas", schemas],
  ["mirrors", "Mirrors", mirrors],
  ["groups", "Consumer groups", groups],
  ["transactions", "Transactions", transactions],
  ["security", "Security", security],
  ["doctor", "Doctor", doctor],
];
const THEME = "millstream.theme";
const TYPING_PAUSE_MS = 120;
const NEEDS_LINK = "Open the link that the broker has logged after “console at”. The link changes with each start. " +
  "To log in with a password instead, set millstream.console.password.";

const app = /** @type {HTMLElement} */ (document.getElementById("app"));
/** @type {Session | null} */
let session = null;
let navigation = new AbortController();

/** One visit of an address, `#/section/name/tab?parameters`. It ends at the next navigation. */
export class Page {
  #params;
  #title;
  #outlet;
  #hasContent = false;
  /** @type {((delay: number) => void) | null} */
  #reload = null;

  /**
   * @param {string[]} path
   * @param {URLSearchParams} params
   * @param {string} title
   * @param {Viewer} viewer
   * @param {HTMLElement} outlet
   */
  constructor(path, params, title, viewer, outlet) {
    this.path = path;
    this.viewer = viewer;
    this.signal = navigation.signal;
    this.#params = params;
    this.#title = title;
    this.#outlet = outlet;
  }

  /** @param {string} name */
  param(name) {
    return this.#params.get(name) ?? "";
  }

  /**
   * Changes parameters in the address. An empty one is removed.
   * @param {Record<string, string>} changes
   */
  remember(changes) {
    if (this.signal.aborted) return;
    for (const [name, value] of Object.entries(changes)) {
      if (value) this.#params.set(name, value);
      else this.#params.delete(name);
    }
    const query = String(this.#params);
    history.replaceState(null, "", (location.hash.split("?")[0] || "#/") + (query && `?${query}`));
  }

  /**
   * Changes parameters and loads again.
   * @param {Record<string, string>} changes
   */
  update(changes) {
    this.remember(changes);
    this.#outlet.ariaBusy = "true";
    this.#reload?.(TYPING_PAUSE_MS);
  }

  /** @param {...Child} content */
  show(...content) {
    if (this.signal.aborted) return;
    this.#hasContent = true;
    render(this.#outlet, ...content);
  }

  /**
   * Runs `load` now, and again after each pause while the page is visible.
   * @param {(signal: AbortSignal) => Promise<void>} load
   * @param {number} [pauseMs]
   */
  poll(load, pauseMs = 3000) {
    let attempt = new AbortController();
    let timer = 0;
    let staleTimer = 0;
    const run = async () => {
      const signal = AbortSignal.any([this.signal, attempt.signal]);
      if (signal.aborted) return;
      const started = performance.now();
      if (!document.hidden || !this.#hasContent) await load(signal).catch((error) => signal.aborted || this.fail(error));
      if (signal.aborted) return;
      this.#outlet.ariaBusy = "false";
      clearTimeout(staleTimer);
      staleTimer = setTimeout(() => this.signal.aborted || this.#markStale("warn", "The cluster answers slowly."), pauseMs + 10e3);
      // A slow cluster is asked less often.
      timer = setTimeout(run, Math.max(pauseMs, Math.min(3 * (performance.now() - started), 15e3)));
    };
    this.#reload = (delay) => {
      attempt.abort();
      attempt = new AbortController();
      clearTimeout(timer);
      timer = setTimeout(run, delay);
    };
    run();
  }

  /**
   * The banner stays until the page is drawn again.
   * @param {"warn" | "bad"} tone
   * @param {string} cause
   */
  #markStale(tone, cause) {
    if (!this.#hasContent || this.#outlet.querySelector("[data-key=stale]")) return;
    this.#outlet.prepend(h("div", { "data-key": "stale" }, banner(tone, `${cause} The figures below are out of date.`)));
  }

  /** @param {unknown} error */
  fail(error) {
    const status = error instanceof ApiError ? error.status : 0;
    if (status === 401) {
      start();
    } else if (this.#hasContent && status !== 403 && status !== 404) {
      this.#outlet.querySelector("[data-key=stale]")?.remove();
      this.#markStale("bad", messageOf(error));
    } else {
      const title = { 403: "Not allowed", 404: "Not found" }[status] ?? "Not available";
      this.#hasContent = false;
      render(this.#outlet, header(["topics", "groups", "schemas"].includes(this.path[0]) ? this.path[1] ?? this.#title : this.#title),
        h("div", { class: "card" }, empty(status === 403 ? "lock" : "alert", title, messageOf(error))));
    }
  }
}

function route() {
  navigation.abort();
  navigation = new AbortController();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  if (!session?.viewer) return;
  const [address, query] = location.hash.slice(2).split(/\?(.*)/);
  const path = address.split("/").map((part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  });
  const [current, title, open] = SECTIONS.find(([name]) => name === path[0]) ?? SECTIONS[0];
  const main = h("main", { tabindex: -1, "aria-busy": true });
  const hadMain = document.querySelector("main");
  hadMain?.remove();
  render(app, button("Skip to the content", () => main.focus(), { class: "skip" }), sidebar(session.viewer, current));
  app.append(main);
  app.className = "shell";
  if (hadMain) main.focus();
  scrollTo(0, 0);
  open(new Page(path, new URLSearchParams(query), title, session.viewer, main));
}

/**
 * @param {Viewer} viewer
 * @param {string} current
 */
function sidebar(viewer, current) {
  const logOut = async () => {
    await call("logout").catch(() => null);
    setToken(null);
    start();
  };
  return h("aside", { class: "sidebar" },
    h("a", { class: "brand", href: "#/cluster" }, h("img", { src: "icon.svg", alt: "" }), "Millstream"),
    h("nav", { "aria-label": "Sections" }, SECTIONS.map(([name, title]) =>
      h("a", { href: `#/${name}`, "aria-current": name === current ? "page" : null }, icon(name), title))),
    h("div", { class: "account" },
      h("div", {},
        h("b", {}, viewer.user ?? `Broker ${viewer.node}`),
        viewer.writable ? badge("info", "read-write") : badge("plain", "read-only")),
      button(icon("theme"), switchTheme, { "aria-label": "Switch between light and dark", title: "Light or dark" }),
      button(icon("logout"), logOut, { "aria-label": "Log out", title: "Log out" })));
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  if (localStorage.getItem(THEME)) localStorage.removeItem(THEME);
  else localStorage.setItem(THEME, system === "dark" ? "light" : "dark");
  applyTheme();
}

function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.getItem(THEME) ?? "";
}

/** Shows the pages or the login. Nothing of an earlier session remains. */
async function start() {
  session = null;
  route();
  forgetSamples();
  app.replaceChildren();
  app.className = "gate";
  try {
    await adoptLinkedToken();
    const described = /** @type {Session} */ (await call("session"));
    session = described;
    if (described.viewer) route();
    else if (described.login === "token") render(app, closed(NEEDS_LINK, start));
    else render(app, login(described, start));
  } catch (error) {
    render(app, closed(messageOf(error), start));
  }
}

addEventListener("hashchange", () => (linkedToken() ? start() : route()));
addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  const search = document.querySelector("main input[type=search]");
  if (event.key === "/" && !isTyping && search instanceof HTMLElement) {
    event.preventDefault();
    search.focus();
  }
});
applyTheme();
start();

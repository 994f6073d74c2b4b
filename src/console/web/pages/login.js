// What is shown in place of the console: the login, or why there is no access.

import { call, messageOf, setToken } from "../api.js";
import { h, render } from "../dom.js";
import { banner, button, field } from "../widgets.js";

/** @import {Session} from "../main.js" */

function brand() {
  document.title = "Millstream";
  return h("h1", { class: "brand" }, h("img", { src: "icon.svg", alt: "" }), "Millstream");
}

/**
 * @param {Session} session
 * @param {() => void} done
 */
export function login({ login: kind, mechanisms }, done) {
  const problem = h("div");
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(form));
    try {
      setToken((await call("login", values)).token);
      done();
    } catch (error) {
      render(problem, banner("bad", messageOf(error)));
    }
  };
  const form = h("form", { class: "stack", onsubmit },
    brand(),
    h("p", { class: "muted" }, kind === "user"
      ? `Log in as a Kafka user (${mechanisms.join(", ")}). Your ACLs decide what you see.` : "Enter the console’s password."),
    kind === "user" && field("User", h("input", { name: "user", required: true, autocomplete: "username" })),
    field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "current-password" })),
    !isSecureContext && banner("warn", "This page is not served over HTTPS, so the password travels unencrypted."),
    problem,
    h("button", { class: "primary" }, "Log in"));
  setTimeout(() => form.querySelector("input")?.focus());
  return h("div", { class: "card" }, form);
}

/**
 * @param {string} reason
 * @param {() => void} retry
 */
export function closed(reason, retry) {
  return h("div", { class: "card" }, h("div", { class: "stack" }, brand(), h("p", { role: "alert" }, reason), button("Try again", retry)));
}

// SCRAM users.

import { call } from "../api.js";
import { confirmByName, open } from "../dialogs.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { badge, banner, empty, field, pagedTable, rowActions } from "../widgets.js";

/** @import {Page} from "../main.js" */
/** @import {Selection} from "../widgets.js" */
/** @typedef {{name: string, credentials: [string, number][]}} User */

/**
 * @param {Page} page
 * @param {Selection<User>} selection
 */
export function userTable(page, selection) {
  const credentials = (/** @type {User} */ user) => user.credentials.map(([name, rounds]) =>
    h("div", { class: "entry" }, badge("info", name), h("small", { class: "optional" }, `${count(rounds)} iterations`)));
  return pagedTable(page, "Users", [
    { title: "User", cell: (user) => h("b", { class: "name" }, user.name) },
    { title: "Credentials", cell: credentials },
    { title: "Rights", class: page.viewer.may_grant ? "optional" : "number", cell: (user) => h("a", { href: `#/security/acls?${new URLSearchParams({ user: user.name })}` }, "ACLs") },
    ...rowActions(page.viewer.may_grant, (/** @type {User} */ { name }) => [
      ["Password", `Change the password of ${name}`, () => changePassword(page, name)],
      ["Delete", `Delete ${name}`, () => deleteUser(page, name)],
    ]),
  ], selection, empty("security", "No SCRAM users", "Add one with ", h("code", {}, "millstream users set NAME")));
}

function passwordFields() {
  const secret = { type: "password", required: true, autocomplete: "new-password" };
  return [
    h("div", { class: "pair" },
      field("Password", h("input", { name: "password", ...secret })),
      field("Repeat the password", h("input", { name: "repeated", ...secret }))),
    !isSecureContext && banner("warn", "This console does not use HTTPS, so the password crosses the network unencrypted."),
  ];
}

/** @param {Record<string, string>} values */
function passwordOf({ password, repeated }) {
  if (password !== repeated) throw new Error("The two passwords differ.");
  return password;
}

/** @param {Page} page */
export function createUser(page) {
  open("Create a user", "Create", [
    field("Name", h("input", { name: "user", required: true, autocomplete: "off" }), "Without “User:”. It gets SCRAM-SHA-256 and SCRAM-SHA-512, and no ACLs."),
    ...passwordFields(),
  ], async (values) => {
    await call("create-user", { user: values.user, password: passwordOf(values) });
    page.update({});
    return `Created ${values.user}.`;
  });
}

/**
 * @param {Page} page
 * @param {string} user
 */
function changePassword(page, user) {
  open(`Change the password of ${user}`, "Change", [
    h("p", { class: "muted" }, "New connections need the new password at once. Open ones remain."),
    ...passwordFields(),
    user === page.viewer.user && banner("warn", "This is your own user, so you will have to log in again."),
  ], async (values) => {
    await call("change-password", { user, password: passwordOf(values) });
    page.update({});
    return `Changed the password of ${user}.`;
  });
}

/**
 * @param {Page} page
 * @param {string} user
 */
function deleteUser(page, user) {
  confirmByName("Delete the user", "Delete", user, [
    h("p", {}, "The user can no longer log in. Its ACLs, quotas, delegation tokens and open connections remain."),
    user === page.viewer.user && banner("warn", "This is your own user."),
  ], async (confirmation) => {
    await call("delete-user", { user, confirmation });
    page.update({});
    return `Deleted ${user}.`;
  });
}

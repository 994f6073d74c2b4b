// SCRAM users and ACLs.

import { call } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { badge, empty, filter, header, pagedTable, paging, tabs } from "../widgets.js";

/** @import {Page} from "../main.js" */
/** @import {Selection} from "../widgets.js" */
/**
 * @typedef {{name: string, credentials: [string, number][]}} User
 * @typedef {{principal: string, permission: string, operation: string, resource_type: string, resource: string,
 *   pattern: string, host: string}} Acl
 */

/** @param {Page} page */
export function security(page) {
  const isAcls = page.path[1] === "acls";
  page.poll(async (signal) => {
    const selection = await call(isAcls ? "acls" : "users", { paging: paging(page) }, signal);
    page.show(
      header("Users and ACLs"),
      tabs("Users and ACLs", [["Users", "#/security", !isAcls], ["ACLs", "#/security/acls", isAcls]]),
      h("section", { class: "card" },
        h("div", { class: "toolbar" }, filter(page, isAcls ? "Filter by principal or resource" : "Filter users")),
        isAcls ? acls(page, selection) : users(page, selection)));
  }, 10_000);
}

/**
 * @param {Page} page
 * @param {Selection<User>} selection
 */
function users(page, selection) {
  return pagedTable(page, "Users", [
    { title: "User", cell: (user) => h("b", { class: "name" }, user.name) },
    { title: "Credentials", cell: (user) => user.credentials.map(([name, rounds]) => h("div", {}, badge("info", name), h("small", { class: "optional" }, `${count(rounds)} iterations`))) },
    { title: "Rights", class: "number", cell: (user) => h("a", { href: `#/security/acls?${new URLSearchParams({ filter: `User:${user.name}` })}` }, "ACLs") },
  ], selection, empty("security", "No SCRAM users", "Add one with ", h("code", {}, "millstream users set NAME")));
}

/**
 * @param {Page} page
 * @param {Selection<Acl> & {enforced: boolean}} selection
 */
function acls(page, selection) {
  const nothing = selection.enforced ? empty("security", "No ACLs", "Add one with ", h("code", {}, "millstream acls add"))
    : empty("security", "ACLs are off", "Every client may do everything. To change that, set ", h("code", {}, "authorizer.class.name"));
  const permission = (/** @type {Acl} */ acl) => badge(acl.permission === "Allow" ? "good" : "bad", acl.permission);
  const resource = (/** @type {Acl} */ acl) => h("code", { class: "name" }, acl.resource);
  const rule = (/** @type {Acl} */ acl) => [
    h("div", {}, permission(acl), ` ${acl.operation}`),
    h("div", {}, `${acl.resource_type} ${acl.pattern === "Prefixed" ? "prefix " : ""}`, resource(acl)),
    acl.host !== "*" && h("div", { class: "name muted" }, `from ${acl.host}`),
  ];
  return pagedTable(page, "ACLs", [
    { title: "Principal", cell: (acl) => h("b", { class: "name" }, acl.principal) },
    { title: "Rule", class: "summary", cell: rule },
    { title: "Permission", class: "optional", cell: permission },
    { title: "Operation", class: "optional", cell: (acl) => acl.operation },
    { title: "Resource type", class: "optional", cell: (acl) => acl.resource_type },
    { title: "Resource", class: "optional", cell: resource },
    { title: "Pattern", class: "optional", cell: (acl) => acl.pattern },
    { title: "Host", class: "optional", cell: (acl) => h("code", {}, acl.host) },
  ], selection, nothing);
}

// The tabs of users, ACLs and quotas.

import { call } from "../api.js";
import { h } from "../dom.js";
import { banner, button, filter, header, paging, tabs } from "../widgets.js";
import { aclTable, addAcls } from "./acls.js";
import { editQuota, quotaTable } from "./quotas.js";
import { createUser, userTable } from "./users.js";

/** @import {Page} from "../main.js" */

const TABS = {
  users: { title: "Users", href: "#/security", filter: "Filter users", table: userTable },
  acls: { title: "ACLs", href: "#/security/acls", filter: "Filter by principal or resource", table: aclTable },
  quotas: { title: "Quotas", href: "#/security/quotas", filter: "Filter quotas", table: quotaTable },
};

/** @param {Page} page */
export function security(page) {
  const name = page.path[1] === "acls" || page.path[1] === "quotas" ? page.path[1] : "users";
  const { writable, may_grant: mayGrant } = page.viewer;
  const primary = { class: "primary" };
  page.poll(async (signal) => {
    const user = (name === "acls" && page.param("user")) || null;
    const selection = await call(name, { paging: paging(page), user }, signal);
    const actions = {
      users: mayGrant && button("Create user", () => createUser(page), primary),
      acls: mayGrant && selection.enforced && button("Add ACL", () => addAcls(page, selection.operations), primary),
      quotas: writable && button("Add quota", () => editQuota(page, null), primary),
    };
    page.show(
      header("Security", { actions: actions[name] }),
      tabs("Security", Object.values(TABS).map((tab) => [tab.title, tab.href, tab === TABS[name]])),
      writable && !mayGrant && name !== "quotas"
        && banner("info", "The console’s shared password cannot change users or ACLs. Use the command line, or a listener with SASL."),
      h("section", { class: "card" },
        h("div", { class: "toolbar" }, filter(page, TABS[name].filter),
          user && h("span", {}, "The ACLs that affect ", h("b", { class: "name" }, `User:${user}`), ". ", h("a", { href: TABS.acls.href }, "Show all"))),
        TABS[name].table(page, selection)));
  }, 5000);
}

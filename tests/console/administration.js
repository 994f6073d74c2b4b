// The pages and dialogs that administer a cluster, and their refusals. The command line checks each effect.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, describe, test } from "node:test";
import { Broker, MARKUP, cleanUp, equalSoon, eventually, freePort, kill, newTab, startCluster } from "./harness.js";

const WRITABLE = { "millstream.console.mode": "read-write" };
const AUTHORIZER = { "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin;User:ANONYMOUS" };
const RULE = { principal: "User:app", permission: "Allow", operation: "Read", resource_type: "Topic", resource: "orders", pattern: "Literal", host: "*" };

let broker, tab, page;

const press = (name) => page.getByRole("button", { name, exact: true }).press("Enter");
const field = (name) => page.locator(`dialog [name="${name}"]`);
const column = async (table, title) => (await tab.rows(table)).map((row) => row[title]);
const audited = (text) => eventually(() => assert.ok(broker.process.errors.includes(text), text));
const buttons = () => page.locator("main button:not(th button)").allTextContents();

async function use(started) {
  broker = await started.ready();
  tab = await newTab(broker);
  page = tab.page;
}

async function fill(values) {
  for (const [name, value] of Object.entries(values)) await field(name).fill(value);
}

async function submit() {
  await page.locator("dialog .actions button").last().press("Enter");
  await page.locator("dialog").waitFor({ state: "detached" });
}

async function assertRejected(message) {
  await page.locator("dialog .actions button").last().press("Enter");
  await page.locator("dialog [role=alert]", { hasText: message }).waitFor();
}

/** Types the name into a dialog that asks for it, whose button must not work before. */
async function confirm(name, screenshot) {
  const button = page.locator("dialog button.danger");
  assert.ok(await button.isDisabled());
  await page.keyboard.type(name.slice(0, -1));
  assert.ok(await button.isDisabled());
  await page.keyboard.type(name.slice(-1));
  if (screenshot) await tab.shoot(screenshot);
}

async function assertRefused(name, body, status, message, headers) {
  const response = await broker.call(name, body, headers);
  assert.match(`${response.status} ${response.json.error}`, new RegExp(`^${status} .*${message}`), name);
}

async function assertFitsPhone() {
  await page.setViewportSize({ width: 380, height: 800 });
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), page.url());
  await page.setViewportSize({ width: 1440, height: 900 });
}

afterEach(async () => {
  assert.deepEqual(tab.problems.splice(0), []);
  assert.equal(await page.locator("#injected, main img, dialog img").count(), 0);
});
after(cleanUp);

describe("three brokers", () => {
  let brokers;
  const topics = async () => (await broker.json("topics list --exclude-internal")).topics.map(({ name }) => name);
  const state = () => page.locator(".page-header .badge").allTextContents();

  before(async () => {
    brokers = await startCluster({
      ...WRITABLE,
      "broker.heartbeat.interval.ms": 200,
      "listener.name.other.ssl.key.password": "key-secret",
      // The machine's disk may be nearly full.
      "millstream.balancer.disk.max.percent": 100,
    });
    await use(brokers[1]);
    await broker.cli("topics create orders doomed -p 3 -r 3");
    await broker.cli("produce orders --input json", [0, 1, 2, 2].map((partition) => `${JSON.stringify({ partition, value: "x" })}\n`).join(""));
  });
  after(() => Promise.all(brokers.map(({ process }) => kill(process))));

  test("a broker's page has its directories and settings, without secrets", async () => {
    await tab.open("cluster");
    await page.getByRole("table", { name: "Brokers" }).getByRole("link", { name: "Broker 3" }).press("Enter");
    const { log_dirs: dirs } = await broker.json("cluster log-dirs");
    await equalSoon(() => column("Log directories", "Log directory"), [dirs.find((dir) => dir.broker === 3).directory]);
    assert.deepEqual([await tab.figure("Leaders"), await tab.figure("Replicas")], ["2", "6"]);
    const rows = await tab.rows("Settings");
    const shown = (name) => Object.values(rows.find((row) => row.Name.startsWith(name))).slice(1);
    assert.deepEqual(shown("node.id"), ["3", "file", "static"]);
    assert.deepEqual(shown("listener.name.other.ssl.key.password"), ["hidden", "file", "Edit"]);
    assert.equal(shown("listeners").at(-1), "static");
    const { text, json: { settings } } = await broker.call("broker-settings", { broker: 3 });
    assert.doesNotMatch(text, /key-secret/);
    for (const [name, value] of [["listeners", "PLAINTEXT://:1"], ["ssl.keystore.type", "PEM"]]) {
      assert.equal(settings.find((it) => it.name === name).editable, false, name);
      await assertRefused("alter-broker", { broker: 3, name, value }, 400, name);
    }
    await tab.shoot("broker");
    await assertFitsPhone();
    await tab.open("cluster/9");
    assert.match(await tab.text(), /Not found/);
  });

  test("a setting changes for all brokers or for one, and returns to its default", async () => {
    const name = "log.cleaner.backoff.ms";
    const values = () => Promise.all([1, 3].map(async (id) => (await broker.call("broker-settings", { broker: id })).json.settings.find((it) => it.name === name).value));
    await tab.open(`cluster/3?filter=${name}`);
    await press(`Edit ${name}`);
    await fill({ value: MARKUP });
    await assertRejected(MARKUP);
    await fill({ value: "20000" });
    await submit();
    await equalSoon(values, ["20000", "20000"]);
    assert.match(await broker.cli("configs describe broker default"), /log.cleaner.backoff.ms +20000/);
    await press(`Edit ${name}`);
    await fill({ value: "30000" });
    await field("scope").selectOption("broker");
    await submit();
    await equalSoon(values, ["20000", "30000"]);
    await tab.open(`cluster/3?filter=${name}`);
    assert.deepEqual(await column("Settings", "Set by"), ["this broker"]);
    await press(`Edit ${name}`);
    await field("scope").selectOption("cluster");
    await page.getByText("Broker 3 has a value of its own").waitFor();
    await tab.shoot("broker-setting");
    await field("scope").selectOption("broker");
    await field("remove").check();
    await submit();
    await equalSoon(values, ["20000", "20000"]);
    await audited(`console user "ANONYMOUS" from 127.0.0.1 removed "${name}" of broker 3`);
    await assertRefused("alter-broker", { broker: 3, name: "millstream.console.mode", value: "off" }, 400, "dynamically");
  });

  test("emptying and deleting a topic ask for its name", async () => {
    const ranges = async () => (await broker.json("topics offsets orders")).offsets.map(({ start, end }) => [start, end]);
    for (const name of ["empty-topic", "delete-topic"]) {
      await assertRefused(name, { topic: "orders", confirmation: "Orders" }, 400, "does not match");
      await assertRefused(name, { topic: "orders" }, 400, "confirmation");
      await assertRefused(name, { topic: "absent", confirmation: "absent" }, 404, "");
    }
    assert.deepEqual(await ranges(), [[0, 1], [0, 1], [0, 2]]);
    await tab.open("topics/orders");
    await press("Empty topic");
    await confirm("orders", "empty-topic");
    await submit();
    assert.deepEqual(await ranges(), [[1, 1], [1, 1], [2, 2]]);
    await equalSoon(() => tab.rows("Records"), []);
    await audited('emptied 3 of 3 partitions of topic "orders"');

    await broker.cli("configs alter topic doomed --set cleanup.policy=compact");
    await eventually(() => assertRefused("empty-topic", { topic: "doomed", confirmation: "doomed" }, 400, "cleanup.policy"));
    await tab.open("topics/doomed");
    await press("Delete topic");
    await confirm("doomed", "delete-topic");
    await submit();
    await equalSoon(topics, ["orders"]);
    await equalSoon(() => column("Topics", "Name"), ["orders"]);
    await audited('console user "ANONYMOUS" from 127.0.0.1 deleted topic "doomed"');
  });

  test("a group is deleted only without members", async () => {
    const groups = async () => (await broker.json("groups list")).groups.map(({ group, state }) => [group, state]);
    await broker.cli(["groups", "reset", MARKUP, "--topic", "orders", "--to-latest", "--execute"]);
    const consumer = broker.spawn("consume", "orders", "--group", "busy");
    await equalSoon(groups, [[MARKUP, "Empty"], ["busy", "Stable"]]);
    await assertRefused("delete-group", { group: "busy", confirmation: "busy" }, 400, "has members");
    await assertRefused("delete-group", { group: MARKUP, confirmation: "busy" }, 400, "does not match");
    await tab.open("groups/busy");
    await press("Delete group");
    assert.ok(await page.locator("dialog button.danger").isDisabled());
    await tab.open(`groups/${encodeURIComponent(MARKUP)}`);
    await press("Delete group");
    await confirm(MARKUP, "delete-group");
    await submit();
    assert.deepEqual(await groups(), [["busy", "Stable"]]);
    await audited(`deleted group ${JSON.stringify(MARKUP)}`);
    await kill(consumer);
  });

  test("internal topics are protected", async () => {
    const topic = "__consumer_offsets";
    for (const name of ["delete-topic", "empty-topic", "add-partitions"]) await assertRefused(name, { topic, confirmation: topic, partitions: 9 }, 400, "is internal");
    await tab.open(`topics/${topic}/partitions`);
    assert.deepEqual(await buttons(), []);

    await broker.cli("topics create _schemas -p 1 -r 3 -c cleanup.policy=compact");
    await tab.open("topics/_schemas/settings?filter=cleanup.policy");
    assert.deepEqual([await state(), await buttons(), await column("Settings", "Change")], [["internal"], [], ["locked"]]);
    await broker.cli("topics delete _schemas --force");
  });

  test("maintenance moves the leaders away and back", async () => {
    await tab.open("cluster/3");
    await press("Start maintenance");
    await tab.shoot("maintenance-dialog");
    await submit();
    const leads = async () => (await broker.json("cluster")).brokers[2].leads;
    await equalSoon(leads, 0);
    await tab.open("cluster");
    assert.match((await column("Brokers", "State"))[2], /maintenance/);
    assert.deepEqual(await state(), ["A broker is in maintenance"]);
    await tab.open("cluster/3");
    assert.match(await tab.text(), /in maintenance. It leads no partition/);
    await tab.shoot("maintenance");
    await press("End maintenance");
    await submit();
    await equalSoon(leads, 2);
    await audited("ended the maintenance of broker 3");
    await assertRefused("set-maintenance", { broker: 9, enabled: true }, 404, "no such broker");
  });

  test("the cluster is not called healthy while its leaders are skewed", async () => {
    await tab.open("cluster");
    assert.deepEqual(await state(), ["Healthy"]);
    await broker.cli(["topics", "create", "skewed", "--replica-assignment", Array(60).fill("1:2:3").join(",")]);
    await tab.open("cluster");
    await equalSoon(state, ["Unbalanced"]);
    assert.match(await page.locator("[data-key=findings]").textContent(), /leaders.*62.*balanc/i);
    await tab.shoot("unbalanced");
  });

  test("the balancer's dry run moves nothing until it is enabled", async () => {
    const leads = async () => (await broker.json("cluster")).brokers.map((row) => row.leads);
    await page.getByRole("link", { name: "See the plan" }).press("Enter");
    await eventually(async () => assert.match((await column("Brokers", "Leaders")).join(), /^62 → 2\d,2 → 2\d,2 → 2\d$/));
    assert.deepEqual([await state(), await leads()], [["off"], [62, 2, 2]]);
    assert.ok((await column("Moves", "Goal")).includes("Even out leaders"));
    await tab.shoot("balancer-dry-run");
    await press("Enable");
    await tab.shoot("balancer-dialog");
    await submit();
    await equalSoon(state, ["balanced"]);
    await tab.shoot("balancer-balanced");
    await eventually(async () => assert.ok(Math.max(...(await leads())) < 30));
    await press("Disable");
    await submit();
    await equalSoon(state, ["off"]);
    await audited("disabled the balancer");
    await tab.open("cluster");
    await equalSoon(state, ["Healthy"]);
  });

  test("the balancer's page shows moves, their progress and why they wait", async () => {
    // A real copy ends too soon to be looked at.
    const share = (leaders, replicas, gigabytes) => ({ leaders, replicas, bytes: gigabytes * 1e9, bytes_per_second: leaders * 1e5 });
    const node = (id, state, before, after) => ({ id, rack: "a", state, disk_bytes: 1e12, free_bytes: 1e12 - before.bytes, before, after });
    const move = { topic: "orders", partition: 0, from: [1, 2], to: [1, 3], goal: "bytes", state: "planned", reason: null, bytes: 8e9, copied_bytes: 0 };
    const rows = [
      { ...move, state: "copying", copied_bytes: 2e9 },
      { ...move, topic: MARKUP, partition: 1, to: [], goal: "rack", state: "waiting", reason: "no broker in another rack has room" },
      { ...move, partition: 2, to: [2, 1], goal: "leaders", bytes: 0 },
    ];
    let json = {
      available: true, enabled: true, state: "moving", reason: null, throttle_bytes_per_second: 85e6, baseline_p99_us: 4000, produce_p99_us: 5200,
      leader_moves: 81, replica_moves: 93, bytes_to_copy: 580e9, moves: { rows, page: 0, page_rows: 50, total: 3 }, moves_omitted: 171,
      brokers: [
        node(1, "active", share(128, 140, 880), share(47, 94, 590)),
        node(2, "active", share(12, 140, 870), share(47, 93, 580)),
        node(3, "active", share(0, 0, 0), share(46, 93, 580)),
      ],
    };
    await page.route("**/api/balancer", (route) => route.fulfill({ json }));
    await tab.open("balancer");
    assert.deepEqual(await Promise.all(["Throttle", "Produce p99", "To copy"].map(tab.figure)), ["85 MB/s", "5.2 ms", "580 GB"]);
    assert.deepEqual(await column("Brokers", "Leaders"), ["128 → 47", "12 → 47", "0 → 46"]);
    assert.deepEqual(await column("Moves", "Progress"), ["copying25%", "waitingNo broker in another rack has room.", "planned"]);
    await tab.shoot("balancer-moving");
    await assertFitsPhone();
    json = { available: false };
    await tab.open("balancer");
    assert.match(await tab.text(), /No balancer/);
    assert.deepEqual(await buttons(), []);
    await tab.shoot("balancer-absent");
    await page.unroute("**/api/balancer");
  });

  test("a group's rebalances outlive its coordinator, whose page remains", async () => {
    const group = await eventually(async () => {
      const id = `group-${Math.random()}`;
      await broker.cli(`groups reset ${id} --topic orders --to-latest --execute`);
      assert.equal((await broker.call("group", { group: id })).json.coordinator, 3);
      return id;
    });
    const consumer = broker.spawn("consume", "orders", "--group", group, "--client-id", "first");
    const hasJoin = async ({ rows }) => assert.ok((await rows("Rebalances")).some((row) => row.Client.startsWith("first") && row["Partitions moved"] === "3"));
    await tab.open(`groups/${group}`);
    await eventually(() => hasJoin(tab));
    await kill(consumer);
    // It hands over its partitions, and a copy of its events.
    brokers[2].process.kill("SIGTERM");
    await once(brokers[2].process, "exit");
    // Another broker's console has read nothing before.
    const other = await newTab(brokers[0]);
    await other.open(`groups/${group}`);
    await eventually(async () => assert.notEqual(await other.figure("Coordinator"), "Broker 3"));
    await eventually(() => hasJoin(other));
    await other.page.getByText("The events of node 3 may be missing").first().waitFor();
    await other.shoot("group-moved");
    await other.page.close();

    await tab.open("cluster/3");
    await page.getByText("Only a running broker reports its settings.").waitFor();
    await tab.shoot("broker-down");
  });
});

describe("a broker with SASL and ACLs", () => {
  const acls = async () => (await broker.json("acls list")).map((acl) => [acl.principal, acl.permission, acl.operation, acl.resource_name, acl.pattern_type, acl.host].join(" "));
  const logIn = async (user, password) => (await broker.call("login", { user, password })).json.token;
  let admin;

  before(async () => {
    const internal = `127.0.0.1:${await freePort()}`;
    const started = await Broker.start(({ address }) => ({
      ...WRITABLE,
      ...AUTHORIZER,
      listeners: `PLAINTEXT://${internal},SASL_PLAINTEXT://${address}`,
      "sasl.enabled.mechanisms": "SCRAM-SHA-512",
      "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    }));
    await use(Object.assign(started, { address: internal }));
    await broker.cli("users set admin", "admin-secret\n");
    admin = { "X-Millstream-Session": await eventually(async () => (await logIn("admin", "admin-secret")) ?? assert.fail("no login")) };
    await tab.open("security");
    await page.evaluate((token) => localStorage.setItem("millstream.session", token), admin["X-Millstream-Session"]);
  });
  after(() => kill(broker.process));

  test("a user is created, gets another password, and is deleted", async () => {
    await tab.open("security");
    await press("Create user");
    await fill({ user: "admin", password: "first-secret", repeated: "other" });
    await assertRejected("differ");
    await fill({ repeated: "first-secret" });
    await assertRejected("exists already");
    await fill({ user: MARKUP });
    await tab.shoot("create-user");
    await submit();
    await equalSoon(() => column("Users", "User"), [MARKUP, "admin"]);
    assert.ok(await logIn(MARKUP, "first-secret"));
    await tab.shoot("users-writable");
    await assertFitsPhone();

    await press(`Change the password of ${MARKUP}`);
    await fill({ password: "second-secret", repeated: "second-secret" });
    await tab.shoot("change-password");
    await submit();
    assert.deepEqual([!!(await logIn(MARKUP, "first-secret")), !!(await logIn(MARKUP, "second-secret"))], [false, true]);
    await assertRefused("change-password", { user: "absent", password: "x" }, 404, "no such user", admin);
    await assertRefused("create-user", { user: "new", password: "" }, 400, "one line", admin);

    await assertRefused("delete-user", { user: MARKUP, confirmation: "admin" }, 400, "does not match", admin);
    await press(`Delete ${MARKUP}`);
    await confirm(MARKUP, "delete-user");
    await submit();
    assert.deepEqual((await broker.json("users list")).credentials.map(({ user }) => user), ["admin", "admin"]);
    await audited(`console user "admin" from 127.0.0.1 deleted the SCRAM-SHA-512 credential of ${JSON.stringify(MARKUP)}`);
    assert.doesNotMatch(broker.process.errors, /-secret/);
  });

  test("ACLs are added, and exactly one is deleted", async () => {
    await broker.cli("acls add --allow app --operation read --topic * --topic orders");
    await tab.open("security/acls");
    await press("Add ACL");
    await fill({ principal: "app", resource: "orders", host: "app.example" });
    await field("pattern").selectOption("Prefixed");
    await assertRejected("at least one operation");
    for (const operation of ["Read", "Write"]) await field(`operation.${operation}`).check();
    await assertRejected("never match host names");
    await fill({ host: "*" });
    await tab.shoot("add-acl");
    await submit();
    await press("Add ACL");
    await fill({ principal: `User:${MARKUP}`, host: "::1" });
    await field("permission").selectOption("Deny");
    await field("type").selectOption("Cluster");
    await field("operation.Alter").check();
    await submit();
    const others = [
      `User:${MARKUP} Deny Alter kafka-cluster Literal 0:0:0:0:0:0:0:1`, "User:app Allow Read * Literal *",
      "User:app Allow Read orders Prefixed *", "User:app Allow Write orders Prefixed *",
    ];
    const all = others.toSpliced(2, 0, "User:app Allow Read orders Literal *");
    assert.deepEqual(await acls(), all);

    for (const filter of [{ operation: "Any" }, { pattern: "Match" }, { pattern: "Any" }, { permission: "Any" }, { resource_type: "Any" }]) {
      await assertRefused("delete-acl", { acl: { ...RULE, ...filter }, confirmation: "User:app" }, 400, "cannot be part of an ACL", admin);
    }
    await assertRefused("delete-acl", { acl: RULE, confirmation: "app" }, 400, "does not match", admin);
    await assertRefused("delete-acl", { acl: { ...RULE, host: "192.0.2.1" }, confirmation: "User:app" }, 404, "no such ACL", admin);
    assert.deepEqual(await acls(), all);
    await tab.open("security/acls");
    await tab.shoot("acls-writable");
    await assertFitsPhone();
    await page.getByRole("row").filter({ hasText: "orders" }).filter({ hasText: "Literal" }).getByRole("button").press("Enter");
    await confirm("User:app", "delete-acl");
    await submit();
    assert.deepEqual(await acls(), others);
    await audited('console user "admin" from 127.0.0.1 deleted the ACL Allow "User:app" from "*" to Read Topic "orders" (Literal)');
  });

  test("quotas are added, edited and deleted", async () => {
    const quotas = async () => (await broker.call("quotas", {}, admin)).json.rows.map(({ entity, values }) => [entity, values]);
    const entity = [["user", MARKUP], ["client-id", null]];
    const address = [[["ip", "192.0.2.1"]], { connection_creation_rate: 20 }];
    await tab.open("security/quotas");
    await press("Add quota");
    await field("types").selectOption("user client-id");
    await fill({ user: MARKUP });
    await assertRejected("at least one limit");
    await fill({ producer_byte_rate: "10000000", request_percentage: "12.5" });
    await tab.shoot("add-quota");
    await submit();
    await press("Add quota");
    await field("types").selectOption("ip");
    await fill({ ip: "host", connection_creation_rate: "20" });
    await assertRejected("not a valid IP address");
    await fill({ ip: "192.0.2.1" });
    await submit();
    assert.deepEqual(await quotas(), [address, [entity, { producer_byte_rate: 1e7, request_percentage: 12.5 }]]);
    await equalSoon(() => column("Quotas", "Produce"), ["–", "10000000"]);
    await tab.shoot("quotas");
    await assertFitsPhone();

    await press(`Edit user ${MARKUP}, client-id default`);
    await fill({ request_percentage: "", consumer_byte_rate: "5000" });
    await submit();
    assert.deepEqual(await quotas(), [address, [entity, { producer_byte_rate: 1e7, consumer_byte_rate: 5000 }]]);
    await assertRefused("delete-quota", { entity, confirmation: "default" }, 400, "does not match", admin);
    await press(`Delete user ${MARKUP}, client-id default`);
    await confirm(MARKUP, "delete-quota");
    await submit();
    assert.deepEqual(await quotas(), [address]);
    await audited('console user "admin" from 127.0.0.1 changed the quotas of [("ip", Some("192.0.2.1"))]');
  });

  test("a user who may only look is refused by the broker", async () => {
    await broker.cli("produce orders", "kept\n");
    await broker.cli("groups reset billing --topic orders --to-latest --execute");
    await broker.cli("users set auditor", "auditor-secret\n");
    await broker.cli("acls add --allow auditor --operation describe,describe-configs --cluster --topic * --group *");
    const token = await logIn("auditor", "auditor-secret");
    const bodies = {
      "delete-topic": { topic: "orders", confirmation: "orders" },
      "empty-topic": { topic: "orders", confirmation: "orders" },
      "delete-group": { group: "billing", confirmation: "billing" },
      "alter-broker": { broker: 1, name: "log.retention.ms", value: "1" },
      "set-maintenance": { broker: 1, enabled: true },
      "set-balancer": { enabled: true },
      "set-quota": { entity: [["user", null]], values: { producer_byte_rate: 1 } },
      "delete-quota": { entity: [["ip", "192.0.2.1"]], confirmation: "192.0.2.1" },
      "add-acls": { acls: [RULE] },
      "delete-acl": { acl: { ...RULE, resource: "*" }, confirmation: "User:app" },
      "create-user": { user: "new", password: "x" },
      "change-password": { user: "admin", password: "x" },
      "delete-user": { user: "admin", confirmation: "admin" },
    };
    for (const [name, body] of Object.entries(bodies)) await assertRefused(name, body, 403, "", { "X-Millstream-Session": token });
    await page.evaluate((token) => localStorage.setItem("millstream.session", token), token);
    await tab.open("topics/orders");
    await press("Delete topic");
    await confirm("orders");
    await assertRejected(/authoriz/i);
    await tab.shoot("denied");
    assert.equal(await broker.cli("consume orders --exit"), "kept\n");
    assert.doesNotMatch(broker.process.errors, /console user "auditor"/);
  });
});

test("the shared password changes no users, ACLs or security settings", async () => {
  await use(await Broker.start(() => ({ ...WRITABLE, ...AUTHORIZER, "millstream.console.password": "open sesame" })));
  const { token } = (await broker.call("login", { password: "open sesame" })).json;
  const session = { "X-Millstream-Session": token };
  const refused = [
    ...["add-acls", "delete-acl", "create-user", "change-password", "delete-user"].map((name) => [name, {}]),
    ...["listener.name.plaintext.ssl.truststore.location", "sasl.jaas.config", "metric.reporters", "unknown"].map((name) => ["alter-broker", { broker: 1, name, value: "x" }]),
    ["alter-broker", { name: "log.cleanup.policy", value: "${env:POLICY}" }],
  ];
  for (const [name, body] of refused) await assertRefused(name, body, 403, "shared password", session);
  assert.equal((await broker.call("alter-broker", { name: "log.retention.ms", value: "1000000" }, session)).status, 200);
  assert.doesNotMatch((await broker.call("broker-settings", { broker: 1 }, session)).text, /sesame/);
  await tab.open("security");
  await page.evaluate((token) => localStorage.setItem("millstream.session", token), token);
  await tab.open("security");
  assert.deepEqual(await buttons(), []);
  await tab.shoot("shared-password");
  await tab.open("cluster/1?filter=ssl.client.auth");
  assert.deepEqual(await column("Settings", "Change"), ["locked"]);
  await kill(broker.process);
});

test("a read-only console has no buttons that change anything", async () => {
  await use(await Broker.start(() => AUTHORIZER));
  await broker.cli("produce orders", "x\n");
  await broker.cli("groups reset billing --topic orders --to-latest --execute");
  await broker.cli("users set app", "app-secret\n");
  await broker.cli("acls add --allow app --operation read --topic orders");
  for (const hash of ["cluster/1", "balancer", "topics/orders/settings", "groups/billing", "security", "security/acls", "security/quotas"]) {
    await tab.open(hash);
    assert.deepEqual(await buttons(), [], hash);
  }
  await kill(broker.process);
});

test("a share group shows its lag and window, and is reset", async () => {
  await use(await Broker.start(() => ({ ...WRITABLE, "share.coordinator.state.topic.num.partitions": 1 })));
  await broker.cli("produce jobs", "a\nb\nc\n");
  await broker.cli("configs alter group workers --set share.auto.offset.reset=earliest");
  const worker = broker.spawn("consume", "jobs", "--share-group", "workers");
  await eventually(() => assert.equal(worker.output, "a\nb\nc\n"));
  await tab.open("groups/workers");
  const shown = async () => (await tab.rows("Partitions")).map((row) => [row["Start offset"], row.Lag, row["In flight"]]);
  await equalSoon(shown, [["3", "0", "0"]]);
  await tab.shoot("share-group");
  worker.kill("SIGINT");
  await eventually(async () => {
    const reset = await broker.call("reset-offsets", { group: "workers", offsets: [["jobs", 0, "0"]] });
    assert.equal(reset.status, 200, reset.text);
  });
  await tab.open("groups");
  await equalSoon(async () => (await tab.rows("Consumer groups")).map((row) => [row.Protocol, row.Lag]), [["share", "3"]]);
  await kill(broker.process);
});

// Every page against a three-node cluster under load. Its figures must equal the command line's.

import assert from "node:assert/strict";
import fs from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Broker, MARKUP, cleanUp, equalSoon, eventually, kill, newTab, startCluster, work } from "./harness.js";

const BIG = "9007199254740993";
const ORDERS = 300;
const START_MS = Date.now() - ORDERS * 1000;
const CONTROLS = "a\u001b[2J\n\u202eb";
const PAGES = ["cluster", "latency", "latency/history", "topics", "groups", "transactions", "security", "security/acls"];

let brokers, broker, tab, page, transactional;

const number = (text) => Number(text.replaceAll(",", ""));
const places = async () => (await tab.rows("Records")).map((row) => `${row.Partition}:${number(row.Offset)}`);
/** Order n is in partition n % 3, one second after the one before. */
const orders = (first, count, step = 1) => Array.from({ length: count }, (_, index) => first + step * index).map((n) => `${n % 3}:${Math.floor(n / 3)}`);
const press = (name) => page.getByRole("button", { name, exact: true }).press("Enter");
const field = (name) => page.locator(`dialog [name=${name}]`);

/** Presses Tab until this element has the focus. */
async function tabTo(locator) {
  for (let presses = 0; !(await locator.evaluate((element) => element === document.activeElement)); presses += 1) {
    assert.ok(presses < 60, `Tab does not reach ${locator}`);
    await page.keyboard.press("Tab");
  }
}

async function assertFitsPhone(label) {
  await page.setViewportSize({ width: 380, height: 800 });
  assert.ok(await page.getByRole("group", { name: label, exact: true }).evaluate((box) => box.scrollWidth <= box.clientWidth), label);
  await page.setViewportSize({ width: 1440, height: 900 });
}

async function download(name) {
  const [file] = await Promise.all([page.waitForEvent("download"), press(name)]);
  return fs.readFileSync(await file.path(), "utf8");
}

before(async () => {
  brokers = await startCluster({ "millstream.console.mode": "read-write", "broker.heartbeat.interval.ms": 500 });
  broker = brokers[1];
  tab = await newTab(broker);
  page = tab.page;
});
afterEach(async () => {
  assert.deepEqual(tab.problems.splice(0), []);
  assert.equal(await page.locator("#injected, main img").count(), 0);
});
after(cleanUp);

test("the printed address leads to the console, and an empty cluster says so", async () => {
  assert.ok(broker.process.errors.includes(`console at ${broker.url}/console/#token=${broker.token}`));
  await page.goto(broker.url);
  await equalSoon(() => tab.figure("Brokers up"), "3 of 3");
  for (const [hash, text] of [
    ["topics", "No topics yet"], ["groups", "No consumer groups"], ["transactions", "No open transactions"],
    ["security", "No SCRAM users"], ["security/acls", "ACLs are off"], ["topics/absent", "Not found"], ["cluster", "Healthy"],
  ]) {
    await tab.open(hash);
    assert.ok((await tab.text()).includes(text), hash);
    await tab.shoot(`empty-${hash.replace("/", "-")}`);
  }
  assert.deepEqual((await broker.json("topics list")).topics, [], "looking creates nothing");
});

test("load and data", async () => {
  await broker.cli("topics create orders clicks payments -p 3 -r 3 -c min.insync.replicas=2");
  await broker.cli("topics create odd -p 1 -r 3");
  await broker.cli("topics create scratch -p 3 -r 1 -c retention.ms=3600000");
  const lines = (records) => records.map((record) => `${JSON.stringify(record)}\n`).join("");
  await broker.cli("produce orders --input json -z zstd", lines(Array.from({ length: ORDERS }, (_, n) => ({
    partition: n % 3, timestamp: START_MS + 1000 * n, key: `customer-${n % 17}`, headers: [{ key: "source", value: "web" }],
    value: `{"order":${n},"account":${BIG},"status":"${n % 100 === 7 ? "refunded" : "paid"}","items":[{"sku":"A-${n % 41}","price":19.90}]}`,
  }))));
  await broker.cli("produce odd --input json", lines([
    { key: MARKUP, value: MARKUP, headers: [{ key: MARKUP, value: MARKUP }] },
    { key: BIG, value: "=1+1" },
    { key: "binary", value_base64: "AP8Q" },
    { key: "long", value: `${"x".repeat(5000)}end` },
    { key: "tombstone", value: null },
  ]));
  await broker.cli("groups reset billing --topic orders --to-offset 40 --execute");
  await broker.cli("users set alice --mechanism SCRAM-SHA-512", "alice-secret\n");
  const load = "--warmup 0 -d 10m --arrivals poisson --linger 20ms";
  broker.spawn(...`bench -t clicks -r 200 -s 300 --groups 1 --consumers 2 ${load}`.split(" "));
  transactional = broker.spawn(...`bench -t payments -r 2 --mode produce --transaction-records 100000 ${load}`.split(" "));
  broker.spawn("consume", "odd", "--group", MARKUP, "--client-id", MARKUP, "--group-protocol", "classic");
  broker.spawn("consume", "clicks", "--group", "analytics", "--client-id", "analytics-1", "--format", "", "--commit-unprinted");
  await eventually(async () => assert.equal((await broker.json("groups list")).groups.filter(({ state }) => state === "Stable").length, 3));
  // Its first transaction creates a topic, which must not appear between a page and the command that it is compared with.
  await eventually(async () => assert.equal((await broker.json("txns list")).transactions.length, 1));
  await tab.open("doctor");
  await tab.shoot("doctor-running");
});

test("an open transaction holds the last stable offset back", async () => {
  await tab.open("topics/payments/partitions");
  await eventually(async () => assert.ok((await tab.rows("Partitions")).some((row) => number(row["Last stable offset"]) < number(row["High watermark"]))));
  await tab.open("topics/orders/partitions");
  assert.deepEqual((await tab.rows("Replicas")).map((row) => [row["Log end offset"], row.Lag]), Array(9).fill(["100", "0"]));
});

async function compareCluster() {
  const expected = await broker.json("cluster");
  const figures = await Promise.all(["Partitions", "Under-replicated", "Below min ISR", "Offline"].map(tab.figure));
  const { reasons } = await broker.json("cluster health");
  const counts = ["under_replicated", "under_min_in_sync", "offline"].map((kind) => reasons.find((it) => it.kind === kind)?.partitions.length ?? 0);
  assert.deepEqual(figures.map(number), [expected.partitions, ...counts]);
  const states = (await tab.rows("Unhealthy partitions")).map((row) => row.State).join();
  const listed = (state) => [...states.matchAll(new RegExp(`(\\d+) ${state}`, "g"))].reduce((sum, [, count]) => sum + Number(count), 0);
  assert.deepEqual(["under-replicated", "below min ISR", "offline"].map(listed), counts);
  assert.deepEqual(
    (await tab.rows("Brokers")).map((row) => [number(row.Broker), row.Address, row.State.includes("fenced"), ...[row.Leaders, row.Replicas, row["Out of sync"]].map(number)]),
    expected.brokers.map((row) => [row.id, `${row.host}:${row.port}`, row.fenced, row.leads, row.replicas, row.out_of_sync]));
  return expected;
}

test("cluster", async () => {
  await tab.open("cluster");
  await eventually(compareCluster);
  const { log_dirs: dirs } = await broker.json("cluster log-dirs");
  assert.deepEqual((await tab.rows("Disks")).map((row) => row["Log directory"]), dirs.map((dir) => dir.directory));
  const quorum = await broker.json("cluster quorum");
  await equalSoon(async () => (await tab.rows("Metadata quorum")).map((row) => number(row.Node)), [...quorum.voters, ...quorum.observers].map(({ node }) => node));
});

test("topics, partitions and settings", async () => {
  await tab.open("topics?internal=1");
  const { topics } = await broker.json("topics list");
  const rows = await tab.rows("Topics");
  assert.deepEqual(
    rows.map((row) => [row.Name.replace(/internal$/, ""), number(row.Partitions), number(row.Replicas)]),
    topics.map((topic) => [topic.name, topic.partitions, topic.replication_factor]));
  assert.equal(number(rows.find(({ Name }) => Name === "orders").Offsets), ORDERS);
  await tab.shoot("topics");

  await tab.open("topics/orders/partitions");
  const [{ partitions, configs }] = (await broker.json("topics describe orders")).topics;
  const { offsets } = await broker.json("topics offsets orders");
  const { log_dirs: dirs } = await broker.json("cluster log-dirs");
  const size = ({ partition, leader }) =>
    dirs.find((dir) => dir.broker === leader).partitions.find((row) => row.topic === "orders" && row.partition === partition).bytes;
  assert.deepEqual(
    (await tab.rows("Partitions")).map((row) => [row.Replicas, ...[row.Leader, row["Start offset"], row["High watermark"], row.Size].map(number)]),
    partitions.map((row, index) => [row.replicas.join(""), row.leader, offsets[index].start, offsets[index].end, size(row)]));

  await tab.open("topics/orders/settings");
  const own = (await tab.rows("Settings")).filter((row) => row["Set by"] === "topic");
  assert.deepEqual(own.map((row) => row.Value), [configs["min.insync.replicas"]]);
  await tab.shoot("settings");
  await tab.open("topics/orders/consumers");
  assert.deepEqual((await tab.rows("Consumer groups")).map((row) => [row.Group, row.Lag]), [["billing", "180"]]);
});

test("records from the end, the start, an offset and a time", async () => {
  await tab.open("topics/orders");
  assert.deepEqual(await places(), orders(ORDERS - 1, 50, -1));
  await page.locator(".opener").nth(1).press("Enter");
  assert.match(await page.getByRole("group", { name: "Value" }).textContent(), new RegExp(`"account": ${BIG},[^]*"price": 19.90`));
  await tab.shoot("records");
  await press("Load more");
  await equalSoon(places, orders(ORDERS - 1, 100, -1));
  await tab.open("topics/orders?from=oldest");
  assert.deepEqual(await places(), orders(0, 50));
  await tab.open("topics/orders?from=offset&at=98&partition=1");
  assert.deepEqual(await places(), ["1:98", "1:99"]);
  const second = Math.floor(START_MS / 1000) + 290;
  await tab.open(`topics/orders?from=time&at=${new Date(1000 * second).toISOString().slice(0, 19)}`);
  assert.deepEqual(await places(), orders(290, 10));
});

test("search and export", async () => {
  await tab.open("topics/orders?search=REFUNDED");
  assert.deepEqual(await places(), orders(207, 3, -100));
  assert.match(await tab.text(), /3 found in 300 records.*search complete/);
  const parse = (text) => text.trim().split("\n").map((line) => JSON.parse(line));
  const consumed = parse(await broker.cli("consume orders --exit --json")).filter(({ value }) => value.includes("refunded"));
  assert.deepEqual(parse(await download("Export JSON")), consumed.sort((a, b) => a.partition - b.partition));

  await tab.open("topics/orders?search=absent");
  assert.match(await tab.text(), /No matches/);

  await tab.open("topics/odd?from=oldest");
  assert.deepEqual(parse(await download("Export JSON")), parse(await broker.cli("consume odd --exit --json")));
  assert.ok((await download("Export CSV")).includes(`"'${BIG}","text","'=1+1","text"`));
});

test("a filter on fields", async () => {
  const where = (filter, rest = "") => tab.open(`topics/orders?where=${encodeURIComponent(filter)}${rest}`);
  await where(`value.status = refunded and value.order > 100 and value.account = ${BIG} and headers.source = web`);
  assert.deepEqual(await places(), orders(207, 2, -100));
  await tab.shoot("records-filter");
  await where("key = customer-7 or value.items[*].sku = A-25", "&search=refunded&from=oldest");
  assert.deepEqual(await places(), orders(7, 2, 100));
  await where("value.account = 9007199254740992");
  assert.match(await tab.text(), /0 found in 300 records/);
  await where(MARKUP);
  assert.match(await page.getByRole("alert").textContent(), /not valid: expected key, value or headers at “<img/);
});

test("markup, bytes and long values in records are shown as they are", async () => {
  await tab.open("topics/odd?from=oldest");
  const rows = await tab.rows("Records");
  assert.deepEqual([rows[0].Key, rows[0].Value, rows[2].Value, rows[4].Value], [MARKUP, MARKUP, "00 ff 10", "null"]);
  for (const index of [0, 2, 3]) await page.locator(".opener").nth(index).press("Enter");
  await equalSoon(() => page.getByRole("group", { name: "Value" }).last().textContent(), `${"x".repeat(5000)}end`);
  assert.equal(await page.locator(".facts div").first().textContent(), MARKUP + MARKUP);
  await tab.shoot("records-odd");
});

test("markup in a topic's settings is shown as text", async () => {
  // This broker rejects every such value, but a topic may come from another one.
  await page.route("**/api/topic-settings", (route) =>
    route.fulfill({ json: { settings: [{ name: MARKUP, value: MARKUP, source: "topic", documentation: MARKUP }] } }));
  await tab.open("topics/odd/settings");
  assert.equal((await tab.rows("Settings"))[0].Value, MARKUP);
  await page.unroute("**/api/topic-settings");
  await tab.open("topics/odd/settings");
  await press("Edit retention.ms");
  await field("value").fill(MARKUP);
  await page.keyboard.press("Enter");
  assert.ok((await page.locator("dialog [role=alert]").textContent()).includes(MARKUP));
  await page.keyboard.press("Escape");
});

test("groups, with markup in group and client ids", async () => {
  await tab.open("groups");
  const { groups } = await broker.json("groups list");
  assert.deepEqual(
    (await tab.rows("Consumer groups")).map((row) => [row.Group, row.State, row.Protocol, number(row.Coordinator)]),
    groups.map((group) => [group.group, group.state, group.type, group.coordinator]));
  await tab.shoot("groups");
  await page.getByRole("link", { name: MARKUP }).press("Enter");
  await equalSoon(async () => (await tab.rows("Members")).map((row) => [row.Client, row.Partitions]), [[`${MARKUP}127.0.0.1`, "odd 0"]]);
  assert.equal(await page.locator("h1").textContent(), MARKUP);
  await eventually(async () => {
    const joined = (await tab.rows("Rebalances")).find((row) => row.Cause.startsWith("member joined"));
    assert.deepEqual([joined.Client, joined["Partitions moved"], joined.Members], [`${MARKUP}127.0.0.1`, "1", "1"]);
    assert.match(joined.Duration, /^[\d.]+\sm?s$/);
  });

  await tab.open("groups/billing");
  const rows = await tab.rows("Partitions");
  const [{ offsets }] = (await broker.json("groups describe billing")).groups;
  assert.deepEqual(
    rows.map((row) => [row.Topic, ...[row.Partition, row.Committed, row["End offset"], row.Lag].map(number)]),
    offsets.map((row) => [row.topic, row.partition, row.offset, row.log_end, row.lag]));
  assert.ok(Math.abs(parseFloat(rows[0]["Time lag"]) - offsets[0].lag_seconds / 60) < 0.5, rows[0]["Time lag"]);
  await tab.open("groups/analytics");
  assert.deepEqual((await tab.rows("Members")).map((row) => row.Partitions), ["clicks 0–2"]);
  await tab.shoot("group");
});

test("events are on the pages of what they affect, and are marked on charts", async () => {
  const happened = async () => (await tab.rows("Events")).map((row) => `${row.Event}: ${row["What happened"]}`);
  const hostile = broker.spawn("consume", "odd", "--group", CONTROLS, "--client-id", CONTROLS);
  await broker.cli("topics create trimmed -p 1 -r 3");
  await broker.cli("produce trimmed", "a\nb\nc\n");
  assert.equal((await broker.call("empty-topic", { topic: "trimmed", confirmation: "trimmed" })).status, 200);
  await tab.open("topics/trimmed/events");
  await eventually(async () => assert.match((await happened()).join("\n"), /^records deleted: .*trimmed \[0\] \(offsets 0 to 2/m));
  assert.doesNotMatch((await happened()).join(), /orders|rebalance/);
  await tab.shoot("topic-events");

  const escaped = String.raw`a\u{1b}[2J\u{a}\u{202e}b`;
  await tab.open("cluster?all-events=1");
  const table = page.getByRole("table", { name: "Events" });
  for (const name of [MARKUP, escaped]) await table.getByRole("link", { name, exact: true }).first().waitFor();
  assert.doesNotMatch(await table.textContent(), /[\p{Cc}\u202e]/u);
  const mark = page.getByRole("group", { name: "Records in" }).locator(".mark").last();
  await eventually(async () => {
    const { x, y } = await mark.boundingBox();
    await page.mouse.move(x - 1, y + 20);
    await page.mouse.move(x, y + 20);
    assert.ok(await page.locator(".cursor:not([hidden]) .marked").count() > 0);
  });
  await table.getByRole("link", { name: escaped, exact: true }).first().press("Enter");
  await eventually(async () => assert.equal((await tab.rows("Rebalances")).at(-1).Client, `${escaped}127.0.0.1`));
  await kill(hostile);
  await broker.cli("topics delete trimmed");
});

test("only a complete history says that a group had no rebalances", async () => {
  const card = page.locator("[data-key=Rebalances]");
  await tab.open("groups/billing");
  await card.locator(".is-check", { hasText: "No rebalances" }).waitFor();
  const complete = { events: [], has_older: false, supported: true, missing: [], incomplete: [] };
  for (const [gap, text] of [
    [{ missing: [{ node: 9, reason: MARKUP }] }, `node 9 may be missing: ${MARKUP}`],
    [{ incomplete: [{ node: 1, dropped: 7, evicted_until_ms: 0 }] }, "dropped 7 events"],
    [{ incomplete: [{ node: 1, dropped: 0, evicted_until_ms: START_MS }] }, "no longer kept"],
    [{ supported: false }, "keep none"],
  ]) {
    await page.route("**/api/events", (route) => route.fulfill({ json: { ...complete, ...gap } }));
    await tab.open("groups/billing");
    await card.getByText(text).waitFor();
    assert.equal(await card.locator(".is-check").count(), 0, text);
    await page.unroute("**/api/events");
  }
  // The page does not wait for its events.
  await page.route("**/api/events", () => {});
  await tab.open("groups/billing");
  assert.deepEqual([await tab.figure("Lag"), await card.textContent()], ["180", "RebalancesLoading…"]);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("transactions and users", async () => {
  await tab.open("transactions?all=1");
  await equalSoon(
    async () => (await tab.rows("Transactions")).map((row) => [row["Transactional id"], row.State, ...[row["Producer id"], row.Epoch, row.Coordinator].map(number)]),
    async () => (await broker.json("txns list")).transactions.map((row) => [row.transactional_id, row.state, row.producer_id, row.producer_epoch, row.coordinator]));
  assert.equal((await tab.rows("Transactions")).length, 1);
  await tab.shoot("transactions");
  await assertFitsPhone("Transactions");
  await tab.open("security");
  assert.deepEqual((await tab.rows("Users")).map((row) => row.User), ["alice"]);
  await tab.shoot("users");
  await assertFitsPhone("Users");
});

test("ACLs are text, and whole on a phone", async () => {
  // This cluster has no authorizer.
  const acl = { principal: "User:billing", permission: "Allow", operation: "Read", resource_type: "Topic", resource: "orders", pattern: "Literal", host: "*" };
  const rows = [acl, { ...acl, permission: "Deny", operation: "DescribeConfigs", resource: MARKUP, pattern: "Prefixed", host: "192.0.2.1" }];
  await page.route("**/api/acls", (route) => route.fulfill({ json: { rows, page: 0, page_rows: 50, total: 2, enforced: true } }));
  await tab.open("security/acls");
  assert.deepEqual((await tab.rows("ACLs")).map((row) => row.Rule), ["Allow ReadTopic orders", `Deny DescribeConfigsTopic prefix ${MARKUP}from 192.0.2.1`]);
  await tab.shoot("acl-rules");
  await assertFitsPhone("ACLs");
  await page.unroute("**/api/acls");
});

test("latency", async () => {
  // No client sends this request any more, so its figures stand still.
  await tab.open("latency?all=1&broker=2&of=AlterUserScramCredentials");
  const stats = JSON.parse((await broker.request("/stats", { method: "GET" })).text);
  const { sum, buckets } = stats.apis.find(({ api }) => api === "AlterUserScramCredentials").total_us;
  assert.deepEqual([await tab.figure("Count"), buckets.length], ["1", 1]);
  const [value, unit] = (await tab.figure("Max")).split(" ");
  assert.ok(Math.abs((value * { µs: 1, ms: 1e3, s: 1e6 }[unit]) / sum - 1) < 0.03, `${value} ${unit} is not ${sum} µs`);

  await tab.open("latency");
  await page.locator("rect.cell").first().waitFor({ state: "attached" });
  assert.ok(parseFloat(await tab.figure("Per second")) > 0);
  assert.equal((await tab.rows("Shards")).length, 6);
  assert.ok((await tab.rows("Stages")).some((row) => row.Stage === "append"));
  assert.ok((await tab.rows("Slowest requests")).length > 0);
});

test("the latency page's tables fit at 1,360 px", async () => {
  const name = "a-long-name-".repeat(10);
  await page.route("**/api/latency", async (route) => {
    const json = await (await route.fetch()).json();
    json.brokers[0].slow_requests.push({
      at_ms: Date.now(), api: "AlterUserScramCredentials", client_id: name, client_host: "2001:db8:0:0:0:0:0:1", topic: name, partition: 1000,
      total_us: 999_000, queue_us: 333_000, process_us: 333_000, send_us: 333_000,
    });
    await route.fulfill({ json });
  });
  // A classic scroll bar takes 15 px of the window.
  await page.setViewportSize({ width: 1360 - 15, height: 900 });
  for (const hash of ["latency?all=1", "latency"]) {
    await tab.open(hash);
    const overflows = await page.locator(".scroll").evaluateAll((boxes) => boxes.map((box) => [box.ariaLabel, box.scrollWidth - box.clientWidth]));
    assert.deepEqual(overflows, ["Requests", "Stages", "Shards", "Slowest requests"].map((label) => [label, 0]), hash);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/latency-1360.png`, fullPage: true });
  }
  await page.setViewportSize({ width: 1440, height: 900 });
  await page.unrouteAll({ behavior: "wait" });
});

test("the latency history has a stall and events from before it was opened", async () => {
  // On a loaded machine, another cause may get most of one pause.
  await eventually(async () => {
    brokers[2].process.kill("SIGSTOP");
    await sleep(300);
    brokers[2].process.kill("SIGCONT");
    const { brokers: [{ stalls }] } = await broker.json("stats --stalls --node 3");
    assert.ok(stalls.causes.some(({ cause }) => cause === "stopped"));
  });
  await tab.open("latency/history");
  assert.ok((await tab.rows("Causes of stalls")).some((row) => row.Cause === "stopped"));
  for (const chart of ["Percentiles by time", "Stalls by cause", "Events by time"]) {
    assert.ok(await page.getByRole("group", { name: chart }).locator("path.line, rect.bar").count() > 0, chart);
  }
  await page.getByRole("group", { name: "Events by time" }).getByText("leader_election").waitFor();
  await page.getByRole("group", { name: "Stalls by cause" }).focus();
  assert.match(await page.locator(".cursor:not([hidden])").textContent(), /^\d\d:\d\d:\d\d[a-z_]+\d/);
  await page.getByRole("combobox", { name: "Broker" }).selectOption("3");
  await equalSoon(async () => [...new Set((await tab.rows("Longest stalls")).map((row) => row.Broker))], ["3"]);

  await page.route("**/api/history", async (route) => {
    const json = await (await route.fetch()).json();
    json.brokers[0].longest.push({
      at_us: Date.now() * 1e3, duration_us: 1e9, shard: 0, is_wait: true, cause: "quota", parts: [], what: null, file: null, client_id: MARKUP, follower: null,
    });
    await route.fulfill({ json });
  });
  await tab.open("latency/history?seconds=120");
  assert.equal((await tab.rows("Longest waits"))[0].Detail, `client ${MARKUP}`);
  await tab.shoot("history");
  await page.unrouteAll({ behavior: "wait" });
  assert.equal((await broker.call("history", { seconds: 3601 })).status, 400);
});

test("doctor", async () => {
  const expected = broker.json("doctor");
  await tab.open("doctor");
  const weak = ({ check }) => check === "weak_replication";
  const { problem } = (await expected).findings.find(weak);
  await page.getByRole("heading", { name: problem }).waitFor();
  await tab.shoot("doctor");
});

test("committed only hides an aborted transaction", async () => {
  await kill(transactional);
  const [{ transactional_id: id, state }] = (await broker.json("txns list")).transactions;
  if (state === "Ongoing") await broker.cli(`txns abort ${id}`);
  await broker.cli("produce payments", "after\n");
  await eventually(async () => {
    await tab.open("topics/payments?committed=1");
    assert.deepEqual((await tab.rows("Records")).map((row) => row.Value), ["after"]);
  });
  await tab.open("topics/payments");
  assert.ok((await tab.rows("Records")).length > 1);
});

test("the history has the rate of the load and the lag", async () => {
  await tab.open("cluster");
  await eventually(async () => assert.ok(Math.abs(parseFloat(await tab.figure("Records in")) - 200) < 50));
  await tab.open("topics/clicks/partitions");
  await eventually(async () => assert.ok(Math.abs(parseFloat(await tab.figure("Records in")) - 200) < 50));
  await tab.shoot("partitions");
  await eventually(async () => {
    const { lags, lag_seconds: seconds } = (await broker.call("group", { group: "billing" })).json;
    assert.equal(lags.at(-1)[1], 180);
    assert.ok(seconds.at(-1)[1] > 180);
  });
  await tab.open("latency");
  await tab.shoot("latency");
});

test("a console that is opened late has every broker's past", async () => {
  const openedMs = Date.now();
  const { throughput } = (await brokers[0].call("cluster")).json;
  assert.deepEqual(throughput.map((series) => series.broker), [1, 2, 3]);
  for (const series of throughput) {
    for (const name of ["records_in", "bytes_received", "bytes_sent"]) {
      assert.ok(series[name].some(([at, rate]) => at < openedMs - 5000 && rate > 0), `${name} of broker ${series.broker}`);
    }
  }
});

test("by keyboard: navigate, filter, sort, read a chart, create a topic", async () => {
  await tab.open("cluster");
  await page.reload();
  const chart = page.getByRole("group", { name: "Records in" });
  await tabTo(chart);
  const last = await chart.locator("output time").textContent();
  await page.keyboard.press("ArrowLeft");
  assert.notEqual(await chart.locator("output time").textContent(), last);
  await page.reload();
  await tabTo(page.getByRole("link", { name: "Topics" }));
  await page.keyboard.press("Enter");
  await page.getByRole("searchbox").waitFor();
  await page.keyboard.type("/od");
  const names = async () => (await tab.rows("Topics")).map((row) => row.Name);
  await equalSoon(names, ["odd"]);
  await page.keyboard.press("Backspace");
  await equalSoon(names, ["odd", "orders"]);
  await tabTo(page.getByRole("button", { name: "Partitions" }));
  await page.keyboard.press("Space");
  await equalSoon(names, ["orders", "odd"]);
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "Partitions", "a refresh keeps the focus");

  await press("Create topic");
  await page.keyboard.type("made");
  await page.keyboard.press("Tab");
  await page.keyboard.type("2");
  await tab.shoot("dialog");
  await page.keyboard.press("Enter");
  await equalSoon(async () => (await broker.json("topics describe made")).topics[0].partitions.length, 2);
});

test("alter a topic, and produce into the live tail", async () => {
  await eventually(async () => assert.ok(page.url().includes("topics/made")));
  await tab.open("topics/made/settings");
  await press("Edit retention.ms");
  await field("value").fill("7200000");
  await page.keyboard.press("Enter");
  await equalSoon(() => tab.figure("Retention"), "2 h");
  await press("Add partitions");
  await page.keyboard.press("Enter");
  await equalSoon(() => tab.figure("Partitions"), "3");
  // The console sends a record only once, so every leader must know its partition.
  await equalSoon(async () => (await broker.json("topics offsets made")).offsets.map(({ end }) => end), [0, 0, 0]);

  await tab.open("topics/made?from=live");
  await press("Produce record");
  await field("key").fill("alice");
  await field("value").fill("first");
  await press("Produce");
  const values = async () => (await tab.rows("Records")).map((row) => row.Value);
  await equalSoon(values, ["first"]);
  await broker.cli("produce made -K :", "alice:second\n");
  await equalSoon(values, ["second", "first"]);
  assert.equal(new Set((await tab.rows("Records")).map((row) => row.Partition)).size, 1, "the same partitioner");
});

test("a copy of a record has the same bytes", async () => {
  const originals = [
    { key: MARKUP, value: `${"x".repeat(5000)}\n${MARKUP}`, headers: [{ key: "source", value: "a=b" }] },
    { key: "", value: "line\r\n", headers: [{ key: "empty", value: null }, { key: "padded", value: " x " }] },
    { key: null, value_base64: "AP8Q", headers: [] },
    { key: "two\nlines", value: null, headers: [] },
  ];
  await broker.cli("topics create copies -p 2 -r 1");
  await broker.cli("produce copies --input json", originals.map((record) => `${JSON.stringify({ partition: 1, ...record })}\n`).join(""));
  for (const index of originals.keys()) {
    await tab.open("topics/copies?from=oldest");
    await page.locator(".opener").nth(index).press("Enter");
    await press("Produce a copy");
    await page.locator("dialog").waitFor();
    if (index === 1) await tab.shoot("produce-copy");
    await press("Produce");
    await page.getByText(`Produced to partition 1 at offset ${originals.length + index}.`).waitFor();
  }
  const records = (await broker.cli("consume copies --exit --json")).trim().split("\n").map((line) => ({ ...JSON.parse(line), offset: 0, timestamp: 0 }));
  assert.deepEqual(records.slice(originals.length), records.slice(0, originals.length));
  await broker.cli("topics delete copies");
});

test("a reset changes nothing until its preview is confirmed", async () => {
  const committed = async () => (await broker.json("groups describe billing")).groups[0].offsets.map(({ offset }) => offset);
  await tab.open("groups/billing");
  await press("Reset offsets");
  await field("to").selectOption("shift");
  await field("amount").fill("-15");
  await page.keyboard.press("Enter");
  await equalSoon(async () => (await tab.rows("New offsets")).map((row) => [row.Current, row.New]), Array(3).fill(["40", "25"]));
  await tab.shoot("reset");
  assert.deepEqual(await committed(), [40, 40, 40]);
  await press("Reset 3 offsets");
  await equalSoon(committed, [25, 25, 25]);
  const refused = await broker.call("reset-offsets", { group: "analytics", offsets: [["clicks", 0, "0"]] });
  assert.match(refused.json.error, /the group has members/);
  assert.equal((await broker.call("preview-reset", { group: "billing", topic: "absent", to: "earliest" })).status, 404);
});

test("a long table has pages", async () => {
  await broker.cli("topics alter made -p 53");
  await tab.open("topics/made/partitions");
  const partitions = async () => (await tab.rows("Partitions")).map((row) => number(row.Partition));
  await equalSoon(async () => (await partitions()).length, 50);
  await press("Next");
  await equalSoon(partitions, [50, 51, 52]);
});

test("no page is wider than a phone", async () => {
  await page.setViewportSize({ width: 380, height: 800 });
  for (const hash of [...PAGES, "topics/odd", "topics/orders/settings", `groups/${encodeURIComponent(MARKUP)}`]) {
    await tab.open(hash);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), hash);
  }
  await page.setViewportSize({ width: 1440, height: 900 });
});

test("nothing is cut off, touches or breaks at 1,280 and 400 px", async (t) => {
  t.after(() => page.unrouteAll({ behavior: "wait" }));
  await page.route("**/api/cluster", async (route) => {
    const json = await (await route.fetch()).json();
    Object.assign(json.brokers[0], {
      address: "millstream-0.millstream.streaming.svc.cluster.local:9092", rack: "eu-central-1a", maintenance: true, connections: 10_000,
      scrub: { oldest_at_ms: START_MS, unscrubbed_logs: 1000, corrupt_ranges: 0 },
    });
    Object.assign(json.brokers[0].disks[0], { bytes_per_day: 123e9, full_at_ms: Date.now() + 1e8 });
    await route.fulfill({ json });
  });
  for (const [hash, table] of [
    ["cluster", "Events"], ["cluster/1", "Events"], ["topics/__consumer_offsets/partitions", "Replicas"], ["topics/made/events", "Events"],
    [`groups/${encodeURIComponent(MARKUP)}`, "Rebalances"],
  ]) {
    await tab.open(hash);
    await page.getByRole("table", { name: table }).waitFor();
    await tab.shoot(`layout-${hash.split("%")[0].replaceAll("/", "-")}`);
    // A classic scroll bar takes 15 px of the window.
    assert.deepEqual([await tab.layoutFaults(1280 - 15), await tab.layoutFaults(400)], [[], []], hash);
  }
});

test("a follower that hangs shows its lag, and its events are called missing", async () => {
  await broker.cli("topics create lagging --replica-assignment 2:3");
  await broker.cli("produce lagging", "a\n");
  await tab.open("topics/lagging/partitions");
  brokers[2].process.kill("SIGSTOP");
  try {
    await broker.cli("produce lagging --acks 1", "b\nc\n");
    const [{ json: { missing } }, { json: { table, warnings } }] = await Promise.all([broker.call("events"), broker.call("topic", { topic: "lagging", with_replicas: true })]);
    assert.deepEqual([missing.map(({ node }) => node), warnings], [[3], []], "the topic's page does not ask the follower");
    assert.deepEqual(table.rows[0].leader_report.replicas.map((replica) => [replica.log_end, replica.lag]), [["3", 0], ["1", 2]]);
    await equalSoon(async () => (await tab.rows("Replicas")).map((row) => [row.Broker, row["Log end offset"], row.Lag]), [["2", "3", "0"], ["3", "1", "2"]]);
    await tab.shoot("lagging");
  } finally {
    brokers[2].process.kill("SIGCONT");
  }
});

test("a broker that is down", async () => {
  await broker.cli("topics create strict -p 2 -r 3 -c min.insync.replicas=3");
  await tab.open("cluster");
  await equalSoon(() => tab.figure("Under-replicated"), "0");
  await tab.shoot("cluster");
  await kill(brokers[2].process);
  await equalSoon(() => tab.figure("Brokers up"), "2 of 3");
  await eventually(async () => assert.ok((await compareCluster()).offline > 0));
  const unhealthy = await tab.rows("Unhealthy partitions");
  assert.match(unhealthy[0].State, /offline/);
  assert.deepEqual(unhealthy.slice(-2).map((row) => row.Topic).sort(), ["__consumer_offsetsinternal", "__transaction_stateinternal"]);
  assert.deepEqual(Object.values(unhealthy.find((row) => row.Topic === "orders")), ["orders", "3 under-replicated", "0–2", "3"]);
  assert.equal(await tab.figure("Below min ISR"), "2");
  assert.equal(await page.locator(".page-header .badge").textContent(), "Partitions offline");
  assert.match(await page.locator("[data-key=findings]").textContent(), /2 partitions are below min.insync.replicas.*Broker 3 is down/);
  await page.getByText("The events of node 3 may be missing").waitFor();
  await tab.shoot("down-cluster");
  await tab.open("cluster/3");
  await eventually(async () => assert.ok((await tab.rows("Events")).some((row) => row.Event === "fencing")));
  await tab.shoot("down-broker");
  await tab.open("topics");
  assert.match(await tab.text(), /scratch1 offline/);
  await tab.shoot("down-topics");
  await tab.open("topics/scratch");
  assert.match(await tab.text(), /without a reachable leader are left out: 1 of 3/);
  // The new leader may learn of its election after the console's broker.
  await eventually(async () => {
    await tab.open("topics/orders");
    assert.deepEqual(await places(), orders(ORDERS - 1, 50, -1));
  });
  await kill(brokers[0].process);
  await tab.open("cluster");
  await equalSoon(() => page.locator(".page-header .badge.bad").allTextContents(), ["No active controller"]);
  assert.doesNotMatch(await tab.figure("Offline"), /\d/);
  await kill(broker.process);
  await page.getByText("The figures below are out of date.").waitFor();
});

test("a tiered topic shows where each tier begins and ends", async () => {
  const tiering = await Broker.start(() => ({
    "remote.log.storage.system.enable": true,
    "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    "rsm.config.storage.root": fs.mkdtempSync(`${work}/bucket-`),
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
  }));
  await tiering.ready();
  await tiering.cli("topics create archive -c remote.storage.enable=true -c internal.segment.bytes=100");
  for (const value of ["a", "b", "c"]) await tiering.cli("produce archive", value);
  await equalSoon(async () => (await tiering.json("tiers")).partitions[0].remote_end, 2);
  const own = await newTab(tiering);
  await own.open("topics/archive/partitions");
  const [row] = await own.rows("Partitions");
  assert.deepEqual([row["Local start"], row["Remote end"], row["High watermark"]], ["0", "2", "3"]);
  assert.match(await own.text(), /2 remote, 1 only local/);
  assert.match(await own.text(), /[1-9]\d*\sB in remote storage/);
  assert.deepEqual(own.problems, []);
  await own.shoot("topic-tiers");
});

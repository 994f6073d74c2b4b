// The console answers for the whole topic and as the command line does: counts, order, exports, gaps, previews and refusals.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import net from "node:net";
import { after, afterEach, before, test } from "node:test";
import { Broker, cleanUp, equalSoon, eventually, newTab } from "./harness.js";

const ORDERS = 5000;
const PARTITIONS = 12;
const START_MS = Date.now() - 86_400_000;
const PAID = `topics/orders?where=${encodeURIComponent("value.status = paid")}`;

let broker, tab, page;

const press = (name) => page.getByRole("button", { name, exact: true }).press("Enter");
const field = (name) => page.locator(`dialog [name="${name}"]`);
const dialog = () => page.locator("dialog").textContent();
const status = () => page.locator(".status [role=status]").textContent();
const values = async () => (await tab.rows("Records")).map((row) => row.Value);
const sequence = (length, make) => Array.from({ length }, (_, index) => make(index));
const write = (topic, records) => broker.cli(`produce ${topic} --input json`, records.map((record) => `${JSON.stringify(record)}\n`).join(""));

async function download(name) {
  const [file] = await Promise.all([page.waitForEvent("download"), press(name)]);
  return fs.readFileSync(await file.path(), "utf8");
}

async function assertRejected(verb, message) {
  await press(verb);
  await page.locator("dialog [role=alert]", { hasText: message }).waitFor();
}

/** Writes one day-old record of a transaction that no coordinator knows, with a Produce request of version 3. */
async function leaveTransaction(topic, producerId) {
  const int = (size, value) => Buffer.from(BigInt.asUintN(8 * size, BigInt(value)).toString(16).padStart(2 * size, "0"), "hex");
  const text = (value) => Buffer.concat([int(2, value.length), Buffer.from(value)]);
  const sized = (...parts) => Buffer.concat([int(4, Buffer.concat(parts).length), ...parts]);
  const record = Buffer.from([14, 0, 0, 0, 1, 2, "x".charCodeAt(0), 0]);
  const checked = Buffer.concat([int(2, 0x10), int(4, 0), int(8, START_MS), int(8, START_MS), int(8, producerId), int(2, 0), int(4, 0), int(4, 1), record]);
  const crc = ~checked.reduce((sum, byte) => sequence(8, Number).reduce((bits) => (bits >>> 1) ^ (bits & 1 ? 0x82f63b78 : 0), sum ^ byte), -1);
  const batch = sized(int(8, 0), sized(int(4, -1), int(1, 2), int(4, crc), checked));
  const [host, port] = broker.address.split(":");
  const socket = net.connect(Number(port), host);
  socket.write(sized(int(2, 0), int(2, 3), int(4, 1), text("test"), text("lost"), int(2, -1), int(4, 30_000), int(4, 1), text(topic), int(4, 1), int(4, 0), batch));
  await once(socket, "data");
  socket.destroy();
}

before(async () => {
  broker = await Broker.start(() => ({
    "millstream.console.mode": "read-write",
    "transaction.partition.verification.enable": false,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
  }));
  await broker.ready();
  await broker.cli(`topics create orders -p ${PARTITIONS}`);
  await broker.cli("topics create odd large live blocked -p 1");
  await write("orders", sequence(ORDERS, (n) => ({
    partition: Math.floor(n / 5) % PARTITIONS, timestamp: START_MS + n, value: JSON.stringify({ n, status: n % 4 ? "open" : "paid" }),
  })));
  tab = await newTab(broker);
  page = tab.page;
});
afterEach(() => assert.deepEqual(tab.problems.splice(0), []));
after(cleanUp);

test("a search counts all matches, lists the newest first, and exports them all", async () => {
  const paid = sequence(ORDERS / 4, (index) => ORDERS - 4 * (index + 1));
  const listed = async () => (await values()).map((value) => JSON.parse(value).n);
  await tab.open(PAID);
  assert.match(await status(), /^1,250 found in 5,000 records .* 50 shown · search complete$/);
  assert.deepEqual(await listed(), paid.slice(0, 50));
  await press("Load more");
  await equalSoon(listed, paid.slice(0, 100));
  assert.match(await status(), /^1,250 found in 5,000 records/);
  const exported = (await download("Export JSON")).trim().split("\n").map((line) => JSON.parse(JSON.parse(line).value).n);
  assert.deepEqual(exported.sort((a, b) => b - a), paid);
});

test("an export of several pieces has each record once", async () => {
  await write("large", sequence(60, (n) => ({ key: `k${n}`, value: "x".repeat(100_000) })));
  const { json: piece } = await broker.call("export", { topic: "large", from: "oldest", format: "csv" });
  assert.ok(piece.rest.length > 0 && piece.records < 60);
  await tab.open("topics/large?from=offset&at=10");
  const keys = (await download("Export CSV")).trim().split("\n").map((line) => line.split(",")[3]);
  assert.deepEqual(keys, ['"key"', ...sequence(50, (n) => `"k${n + 10}"`)]);
});

test("a search reads JSON's escapes, and CSV guards only the beginning of a cell", async () => {
  await write("odd", [{ key: "1e5", value: '{"name":"M\\u00fcller"}' }, { key: "1-2", value: '{"note":"a; -1"}' }, { key: "12", value: "list\n- item" }]);
  await tab.open(`topics/odd?search=${encodeURIComponent('"name":"müller')}`);
  assert.match(await status(), /^1 found in 3 records/);
  await tab.open("topics/odd");
  const file = await download("Export CSV");
  for (const cells of [`"'1e5","text"`, `"'1-2","text","{""note"":""a; -1""}"`, '"12","text","list\n- item"']) assert.ok(file.includes(cells), file);
});

test("the tail continues after a pause and a failure, and shows its gaps", async () => {
  const append = (first, count) => write("live", sequence(count, (n) => ({ value: `${first + n}` })));
  await append(0, 1);
  await tab.open("topics/live?from=live");
  await equalSoon(values, ["0"]);
  await press("Pause");
  await append(1, 70);
  await page.route("**/api/records", (route) => route.abort(), { times: 1 });
  await press("Resume");
  await equalSoon(values, sequence(71, (n) => `${70 - n}`));
  assert.equal(await status(), "Live · 71 records");

  await press("Pause");
  await append(71, 150);
  await broker.cli("topics delete-records live --before 81");
  await press("Resume");
  await equalSoon(status, "Live · 171 records · up to 40 records skipped");
  assert.match(await tab.text(), /Offsets 71 to 80 of partition 0 were deleted.*121The tail has skipped up to 40 records here/);
});

test("a dialog is busy until it has its result", async () => {
  await tab.open("topics/odd");
  await press("Produce record");
  await field("value").fill("late");
  broker.process.kill("SIGSTOP");
  try {
    await press("Produce");
    await page.keyboard.press("Escape");
    assert.match(await dialog(), /Waiting for the cluster/);
    assert.ok(await page.getByRole("button", { name: "Cancel" }).isDisabled());
  } finally {
    broker.process.kill("SIGCONT");
  }
  await page.locator(".toast", { hasText: "at offset 3" }).waitFor();
});

test("a shorter retention is shown in words, with the records that it deletes", async () => {
  const retention = async () => (await broker.json("topics describe orders")).topics[0].configs["retention.ms"];
  await tab.open("topics/orders/settings?filter=retention.ms&all=1");
  await press("Edit retention.ms");
  assert.match(await dialog(), /That is 7 days/);
  await field("value").fill("7");
  assert.match(await dialog(), /That is 7 milliseconds/);
  await press("Save");
  await page.locator("dialog", { hasText: "This deletes up to 5,000 records of 'orders', those older than 7 ms, in 5 min unless you undo it." }).waitFor();
  assert.equal(await retention(), undefined);
  await press("Save and delete");
  await equalSoon(retention, "7");
});

test("a hanging transaction shows on the pages that it affects, and its record is marked once it is aborted", async () => {
  const shown = async (hash) => {
    await tab.open(hash);
    return [await page.locator(".page-header .badge").textContent(), await page.locator("[data-key=findings] b").allTextContents()];
  };
  await leaveTransaction("blocked", 900);
  await broker.cli("groups reset held --topic blocked --to-offset 0 --execute");
  await broker.cli("groups reset elsewhere --topic odd --to-offset 0 --execute");
  const problem = "A transaction of producer 900 hangs, and holds back read_committed consumers.";
  assert.ok((await broker.json("doctor -i 1")).findings.some((finding) => finding.problem === problem));
  assert.deepEqual(await shown("cluster"), ["Hanging transaction", [problem]]);
  assert.deepEqual(await shown("groups/elsewhere"), ["Empty", []]);
  assert.deepEqual(await shown("groups/held"), ["Empty", [problem]]);
  await tab.open("transactions");
  const [row] = await tab.rows("Hanging transactions");
  assert.deepEqual([row.Topic, row["Start offset"], row.State, row["Producer id"]], ["blocked", "0", "Hanging", "900"]);
  await broker.cli("txns abort --topic blocked --partition 0 --start-offset 0");
  await eventually(async () => {
    await tab.open("topics/blocked");
    assert.deepEqual(await values(), ["aborted x"]);
  });
  await equalSoon(() => shown("cluster"), ["Healthy", []]);
  assert.deepEqual(await shown("groups/held"), ["Empty", []]);
});

test("names that cannot match are refused, and a user's link lists only the ACLs that affect it", async () => {
  await tab.open("security/acls");
  await press("Add ACL");
  await field("operation.Read").check();
  for (const [principal, resource, message] of [
    ["user:alice", "orders", "does not begin with User:"], ["alice", "ord*", "an ordinary character"], ["alice", "orders ", "ends with a space"],
  ]) {
    await field("principal").fill(principal);
    await field("resource").fill(resource);
    await assertRejected("Add", message);
  }
  for (const [name, body] of [
    ["create-user", { user: "User:carol", password: "secret" }], ["set-quota", { entity: [["user", "User:carol"]], values: { producer_byte_rate: 1 } }],
  ]) assert.match((await broker.call(name, body)).json.error, /leave out User:/);

  await broker.cli("acls add --allow alice --allow alice2 --allow * --operation read --topic orders");
  await broker.cli("users set alice", "secret\n");
  await tab.open("security");
  await page.getByRole("table").getByRole("link", { name: "ACLs" }).press("Enter");
  await equalSoon(async () => (await tab.rows("ACLs")).map((row) => row.Principal), ["User:*", "User:alice"]);
});

test("the console works below a path of a reverse proxy", async (t) => {
  const proxy = http.createServer((request, response) => {
    const forwarded = http.request(broker.url + request.url.replace("/kafka", ""), { method: request.method, headers: request.headers });
    request.pipe(forwarded).on("response", (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers))).on("error", () => response.destroy());
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close().closeAllConnections());
  const proxied = await newTab({ url: `http://127.0.0.1:${proxy.address().port}/kafka`, token: broker.token });
  await proxied.open("topics/odd?from=oldest");
  assert.deepEqual([(await proxied.rows("Records"))[0].Key, proxied.problems], ["1e5", []]);
  await proxied.page.close();
});

test("maintenance says which partitions cannot move", async () => {
  const [{ id }] = (await broker.call("cluster")).json.brokers;
  await tab.open(`cluster/${id}`);
  await press("Start maintenance");
  assert.match(await dialog(), /It hands 0 to other replicas.*partitions cannot move.*blocked-0/);
  await press("Start");
  await page.getByText(/in maintenance. \d+ partitions cannot move/).waitFor();
  await tab.open("cluster");
  assert.equal(await page.locator(".page-header .badge").textContent(), "A broker is in maintenance");
});

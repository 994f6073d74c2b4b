// The record page with schemas: from the registry's topic, from an external registry, pasted, uploaded, and unknown. The page of
// the broker's registry, and the dialogs that register a schema and produce with one.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { after, afterEach, before, test } from "node:test";
import { Broker, cleanUp, eventually, freePort, kill, newTab, work } from "./harness.js";

const MARKUP = "<b id=injected>";
const ORDER = JSON.stringify({
  type: "record",
  name: "Order",
  fields: [
    { name: "id", type: "long" },
    { name: "item", type: "string" },
    { name: "total", type: { type: "bytes", logicalType: "decimal", precision: 9, scale: 2 } },
    { name: "placed", type: { type: "long", logicalType: "timestamp-millis" } },
  ],
});
const ORDERS = [
  '{"id":9007199254740993,"item":"pear","total":"19.90","placed":"2026-11-22T10:00:00.000Z"}',
  `{"id":2,"item":"${MARKUP}","total":"0.05","placed":"2026-11-23T08:30:00.000Z"}`,
];
const CLICK = 'syntax = "proto3";\nmessage View {}\nmessage Click { string page = 1; }';
const clickFile = path.join(work, "click.proto");

let tab, page;

const column = async (title) => (await tab.rows("Records")).map((row) => row[title]);
const shows = (title, expected) => eventually(async () => assert.deepEqual(await column(title), expected));

before(async () => {
  const broker = await (await Broker.start()).ready();
  const key = { keytype: "SCHEMA", subject: "orders-value", version: 1, magic: 1 };
  await broker.cli("produce _schemas --input json", JSON.stringify({ key, value: { id: 7, schema: ORDER } }));
  await broker.cli("produce orders -K ; --key-format int64 --value-schema subject", `1;${ORDERS[0]}\n-2;${ORDERS[1]}\n`);
  await broker.cli("produce orders --whole", Buffer.from([0, 0, 0, 0, 8, 2]));
  fs.writeFileSync(clickFile, CLICK);
  await broker.cli(["produce", "clicks", "--value-schema", clickFile, "--value-message", "Click"], '{"page":"/cart"}');
  tab = await newTab(broker);
  page = tab.page;
});
afterEach(() => assert.deepEqual(tab.problems, []));
after(cleanUp);

test("records are decoded, with their schema id or the reason why not", async () => {
  await tab.open("topics/orders?from=oldest");
  await shows("Value", [...ORDERS, "00 00 00 00 08 02"]);
  await page.locator("select[name=key]").selectOption("int64");
  await shows("Key", ["1", "-2", "null"]);
  for (const index of [0, 2]) await page.locator(".opener").nth(index).press("Enter");
  assert.match(await tab.text(), /"id": 9007199254740993,.*Avro, schema 7.*Not decoded: the topic _schemas has no schema 8\./s);
  await tab.shoot("records-decoded");
});

test("the search and the export use the decoded text", async () => {
  await tab.open("topics/orders?from=oldest&search=19.90");
  await shows("Value", [ORDERS[0]]);
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Export JSON" }).press("Enter")]);
  assert.ok(fs.readFileSync(await download.path(), "utf8").includes(`"value":${ORDERS[0]},"value_schema_id":7`));
});

test("the filter reads decoded fields", async () => {
  await tab.open(`topics/orders?key=int64&where=${encodeURIComponent("value.total < 1 and key = -2")}`);
  await shows("Value", [ORDERS[1]]);
});

test("a schema is pasted or uploaded", async () => {
  await tab.open("topics/clicks");
  await page.locator("select[name=value]").selectOption("schema");
  await page.locator("textarea[name=schema]").fill("message {");
  await page.getByRole("button", { name: "Decode" }).press("Enter");
  await eventually(async () => assert.match(await tab.text(), /invalid Protobuf schema: schema:1:9/));
  await page.locator("input[name=message]").fill("Click");
  await page.locator("input[type=file]").setInputFiles(clickFile);
  await shows("Value", ['{"page":"/cart"}']);
  assert.equal(await page.locator("textarea[name=schema]").inputValue(), CLICK);
  await tab.shoot("records-own-schema");
  await page.locator("select[name=framing]").selectOption("prefix");
  await page.getByRole("button", { name: "Decode" }).press("Enter");
  await shows("Value", ["0a 05 2f 63 61 72 74"]);
});

test("the broker's own registry has a page with versions side by side", async () => {
  await tab.open("schemas");
  await eventually(async () => assert.match(await tab.text(), /No schema registry/));

  const broker = await (await Broker.start(() => ({ "millstream.schema.registry.listener": "127.0.0.1:0" }))).ready();
  const [file, order] = [path.join(work, "order.avsc"), JSON.parse(ORDER)];
  const [id, item, total, placed] = order.fields;
  const note = { name: "note", type: "string", default: MARKUP };
  for (const fields of [[id, item, total], [id, item, total, { ...placed, default: 0 }], [id, note, total, { ...placed, default: 0 }]]) {
    fs.writeFileSync(file, JSON.stringify({ ...order, fields }));
    await broker.cli(["schemas", "register", "orders-value", file]);
  }
  await broker.cli(["schemas", "register", `a/${MARKUP}`, clickFile]);
  await broker.cli("produce orders --value-schema 1 --framing header", '{"id":1,"item":"pear","total":"1.00"}');
  tab = await newTab(broker);
  page = tab.page;
  await tab.open("topics/orders");
  await shows("Value", ['{"id":1,"item":"pear","total":"1.00"}']);

  await tab.open("schemas");
  await eventually(async () => assert.deepEqual((await tab.rows("Subjects")).map(Object.values),
    [[`a/${MARKUP}`, "PROTOBUF", "1", "4"], ["orders-value", "AVRO", "3", "3"]]));
  await tab.shoot("schemas");
  await page.getByRole("link", { name: "orders-value" }).press("Enter");
  const changes = (tag, expected) => eventually(async () =>
    assert.deepEqual((await page.locator(tag).allTextContents()).map((line) => line.trim()), expected));
  await changes("del", ['"name": "item",']);
  await changes("ins", ['"name": "note",', `"default": "${MARKUP}"`]);
  await tab.shoot("schema-versions");
  await page.getByLabel("Compared with").selectOption("3");
  await changes("ins", []);
  await tab.open(`schemas/${encodeURIComponent(`a/${MARKUP}`)}`);
  await eventually(async () => assert.match(await tab.text(), /message Click/));
  assert.equal(await page.locator("#injected").count(), 0);
});

test("records are decoded with the schemas of an external registry", async () => {
  const address = `127.0.0.1:${await freePort()}`;
  const [other, broker] = await Promise.all([
    { "millstream.schema.registry.listener": address }, { "millstream.console.schema.registry.url": `http://${address}` },
  ].map(async (properties) => (await Broker.start(() => properties)).ready()));
  const file = path.join(work, "external.avsc");
  fs.writeFileSync(file, ORDER);
  await other.cli(["schemas", "register", "orders-value", file]);
  await broker.cli(`produce orders --schema-registry http://${address} --value-schema subject`, ORDERS[0]);
  tab = await newTab(broker);
  page = tab.page;
  await tab.open("topics/orders");
  await shows("Value", [ORDERS[0]]);

  await kill(other.process);
  await broker.cli("produce orders --whole", Buffer.from([0, 0, 0, 0, 8, 2]));
  await tab.open("topics/orders?from=oldest");
  await shows("Value", [ORDERS[0], "00 00 00 00 08 02"]);
  assert.match(await tab.text(), /is unreachable/);
  await kill(broker.process);
});

test("schemas are registered, and records are produced and copied with them", async () => {
  const broker = await (await Broker.start(() => ({ "millstream.schema.registry.listener": "127.0.0.1:0", "millstream.console.mode": "read-write" }))).ready();
  tab = await newTab(broker);
  page = tab.page;
  const press = (name) => page.getByRole("button", { name, exact: true }).press("Enter");
  const field = (name) => page.locator(`dialog [name=${name}]`);
  const rejects = (hasText) => page.locator("dialog [role=alert]", { hasText }).waitFor();
  const withField = (added) => JSON.stringify({ ...JSON.parse(ORDER), fields: [...JSON.parse(ORDER).fields, added] });
  const consumed = async () => (await broker.cli("consume orders --exit --decode --key-format int64 --json")).trim().split("\n").map((line) => JSON.parse(line));

  await broker.cli("topics create orders -p 1");
  await tab.open("schemas");
  await press("Register schema");
  await field("subject").fill("orders-value ");
  await field("schema").fill(ORDER);
  await press("Register");
  await rejects("ends with a space");
  await field("subject").fill("orders-value");
  await tab.shoot("register-schema");
  await press("Register");
  await page.getByRole("heading", { name: "orders-value" }).waitFor();
  await eventually(() => assert.match(broker.process.errors, /console user "ANONYMOUS" from 127.0.0.1 registered schema 1 under subject "orders-value"/));

  await tab.open("topics/orders");
  await press("Produce record");
  await field("key").fill("7");
  assert.equal(await field("key-type").inputValue(), "");
  await field("key-type").selectOption("int64");
  assert.equal(await field("value-type").inputValue(), "subject");
  await field("value-framing").selectOption("header");
  await field("value").fill(ORDERS[0].replace("9007199254740993", `"${MARKUP}"`));
  await press("Produce");
  await rejects("field id: expected");
  await field("value").fill(ORDERS[0]);
  await tab.shoot("produce-schema");
  await press("Produce");
  await shows("Value", [ORDERS[0]]);

  await tab.open("schemas/orders-value");
  await press("New version");
  await field("schema").fill(withField({ name: "note", type: "string" }));
  await press("Register");
  await rejects(/incompatible/i);
  await field("schema").fill(withField({ name: "note", type: "string", default: "" }));
  await press("Register");
  await page.getByText("2 versions").waitFor();

  // The copy keeps the first version, and its place in a header.
  await tab.open("topics/orders?key=int64");
  await page.locator(".opener").press("Enter");
  await press("Produce a copy");
  assert.equal(await field("value").inputValue(), ORDERS[0]);
  await field("value").fill(ORDERS[1]);
  await press("Produce");
  await shows("Value", [ORDERS[1], ORDERS[0]]);
  const [original, copy] = await consumed();
  assert.deepEqual([copy.key, copy.value_schema_id, copy.headers], [7, original.value_schema_id, original.headers]);

  const produce = async (value, format, rest) => (await broker.call("produce", { topic: "orders", value, value_format: format, headers: [], ...rest })).json.error;
  const pattern = (text) => ({ format: "schema", schema: JSON.stringify({ type: "string", pattern: text }) });
  assert.match(await produce('"b"', pattern("^a{2}$")), /does not match/);
  assert.match(await produce('"b"', pattern("(a{1000}){1000}")), /patterns are too large/);
  assert.match(await produce("{}", { format: "schema", schema: CLICK, framing: "prefix" }), /only a registered schema/);
  assert.match(await produce("{}", { format: "record" }, { copy_of: [0, "9"] }), /copied record is gone/);
  assert.match(await produce("?", { format: "base64" }), /not valid base64/);
  assert.equal((await consumed()).length, 2);
  assert.equal((await broker.call("register-schema", { subject: "..", schema_type: "AVRO", schema: ORDER })).status, 400);
  assert.equal(await page.locator("#injected").count(), 0);
});

// Details that mislead when they are wrong: names in errors, dates, the order of causes, and what a file or a reset includes.

import assert from "node:assert/strict";
import fs from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { cleanUp, equalSoon, eventually, kill, newTab, startCluster } from "./harness.js";

const WRITTEN = new Date(Date.now() - 3_600_000);
const HIDDEN = ["a;=1", "note\n-1+SUM(A1)"];

let brokers, tab, page;

const press = (name) => page.getByRole("button", { name, exact: true }).press("Enter");
const field = (name) => page.locator(`dialog [name="${name}"]`);

before(async () => {
  brokers = await startCluster({ "millstream.console.mode": "read-write" });
  const records = HIDDEN.map((value) => JSON.stringify({ partition: 0, timestamp: WRITTEN.getTime(), value }));
  await brokers[0].cli("topics create orders -p 3 -r 3");
  await brokers[0].cli("produce orders --input json", records.join("\n"));
  await brokers[0].cli("groups reset billing --topic orders:0,1 --to-latest --execute");
  tab = await newTab(brokers[0]);
  page = tab.page;
});
afterEach(() => assert.deepEqual(tab.problems.splice(0), []));
after(cleanUp);

test("a record's timestamp is shown as a date", async () => {
  await tab.open("topics/orders");
  await page.locator(".opener").first().press("Enter");
  await page.getByText(`${WRITTEN.toISOString().replace("T", " ").slice(0, -1)} (${WRITTEN.getTime()})`).waitFor();
});

test("CSV has base64 for a value in which another separator would begin a formula", async () => {
  await tab.open("topics/orders");
  const [download] = await Promise.all([page.waitForEvent("download"), press("Export CSV")]);
  const rows = fs.readFileSync(await download.path(), "utf8").trim().split("\n").slice(1);
  assert.deepEqual(rows.map((row) => JSON.parse(`[${row}]`).slice(5, 7)), HIDDEN.map((value) => [btoa(value), "base64"]));
});

test("a reset of all topics includes a partition without a commit", async () => {
  await tab.open("groups/billing");
  await press("Reset offsets");
  await field("to").selectOption("earliest");
  await press("Preview");
  await equalSoon(async () => (await tab.rows("New offsets")).map((row) => [row.Partition, row.New]), [["0", "0"], ["1", "0"], ["2", "0"]]);
  await page.keyboard.press("Escape");
});

test("an error keeps the case of a topic's name", async () => {
  await tab.open("groups/billing");
  await press("Reset offsets");
  await field("topic").selectOption("orders");
  await field("to").selectOption("shift");
  await field("amount").fill("-1");
  await page.keyboard.press("Enter");
  assert.match(await page.locator("dialog [role=alert]").textContent(), /\borders-2 has no committed offset/);
  await page.keyboard.press("Escape");
});

test("a failover's mark on a chart names its cause first", async () => {
  const start = Date.now() - 2000;
  await page.route("**/api/events", async (route) => {
    const json = await (await route.fetch()).json();
    const kinds = ["fencing", ...Array(4).fill("leader_election")];
    json.events = kinds.map((kind, index) => ({ ...json.events[0], key: `${index}`, kind, at_ms: start + index, text: `step ${index}` })).reverse();
    await route.fulfill({ json });
  });
  await tab.open("cluster");
  const mark = page.getByRole("group", { name: "Records in" }).locator(".mark");
  await eventually(async () => {
    const { x, y } = await mark.boundingBox();
    await page.mouse.move(x - 1, y + 20);
    await page.mouse.move(x, y + 20);
    assert.match((await page.locator(".cursor:not([hidden])").allTextContents()).join(), /fencing step 0.* step 1and 3 more/);
  });
  await page.unrouteAll({ behavior: "wait" });
});

test("a page that waits for the cluster says that its figures are out of date", async () => {
  await tab.open("cluster");
  const { promise: answered, resolve: answer } = Promise.withResolvers();
  await page.route("**/api/cluster", (route) => answered.then(() => route.continue()));
  const notice = page.getByText("The cluster answers slowly. The figures below are out of date.");
  await notice.waitFor({ timeout: 60e3 });
  answer();
  await notice.waitFor({ state: "detached" });
  await page.unrouteAll({ behavior: "wait" });
});

test("the history of a dead broker does not blame the user's rights", async () => {
  await kill(brokers[2].process);
  await eventually(async () => {
    await tab.open("latency/history?broker=3");
    assert.match(await tab.text(), /Only a running broker reports its history/);
  });
  assert.doesNotMatch(await tab.text(), /needs Describe/);
});

// Measures the console with an optimized broker on an idle machine, in about two and a half minutes:
//   MILLSTREAM=target/dist/millstream node tests/console/benchmark.js [pages|latency]
// `pages`: three brokers, 500 topics of 20 partitions, 1,000 groups. The time is from opening a page to its first paint
// with data. `latency`: producers' p99 on one broker, in turns without and with an open console and a running search.

import { execFileSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Broker, cleanUp, eventually, kill, newTab, startCluster, work } from "./harness.js";

const ROUNDS = 7;
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];
const names = (prefix, first, count) => Array.from({ length: count }, (_, index) => `${prefix}-${first + index}`);

async function pages() {
  const brokers = await startCluster({ "num.shards": 1 });
  const [broker] = brokers;
  for (let first = 0; first < 500; first += 100) await broker.cli(["topics", "create", ...names("topic", first, 100), "-p", "20", "-r", "1"]);
  await eventually(() => broker.cli("topics offsets topic-499"));
  await broker.cli("produce topic-0 --partitioner round-robin", `${"x".repeat(200)}\n`.repeat(20_000));
  const offsets = names("group", 0, 1000).flatMap((group, index) =>
    Array.from({ length: 20 }, (_, partition) => `${group},topic-${index % 500},${partition},0\n`));
  fs.writeFileSync(path.join(work, "offsets.csv"), offsets.join(""));
  await broker.cli(["groups", "reset", ...names("group", 0, 1000), "--from-file", "offsets.csv", "--execute"]);
  const tab = await newTab(broker);
  await tab.open("security");
  const [{ partitions }, { total }] = [(await broker.call("cluster")).json, (await broker.call("groups")).json];
  console.log(`${partitions} partitions and ${total} groups, set up in ${process.uptime().toFixed(0)} s`);
  console.log("page                                 median ms   max ms");
  for (const hash of [
    "cluster", "latency", "topics", "topics?sort=size&descending=1", "topics/topic-0", "topics/topic-0/partitions",
    "topics/topic-0/consumers", "topics/topic-0/settings", "groups", "groups?sort=lag&descending=1", "groups/group-0", "transactions", "security/acls",
  ]) {
    const times = [];
    for (let round = 0; round < 5; round += 1) {
      await tab.open("security");
      times.push(await tab.page.evaluate(async (hash) => {
        const [started, old] = [performance.now(), document.querySelector("main")];
        location.hash = `#/${hash}`;
        while (old.isConnected || document.querySelector("[aria-busy=true]")) await new Promise(requestAnimationFrame);
        await new Promise(requestAnimationFrame);
        if (document.querySelector(".banner, .is-alert")) throw new Error(document.querySelector("main").textContent);
        return performance.now() - started;
      }, hash));
    }
    console.log(hash.padEnd(36), median(times).toFixed(0).padStart(9), Math.max(...times).toFixed(0).padStart(8));
  }
  await tab.page.close();
  await Promise.all(brokers.map(({ process }) => kill(process)));
}

// The calls are those of the pages, without a browser, which would compete with the broker for this machine.
async function latency() {
  const broker = await (await Broker.start(() => ({ "num.shards": 1 }))).ready();
  await broker.cli("topics create archive load -p 8");
  await broker.cli("bench -t archive --mode produce -r 100000 --warmup 0 -d 2s");
  let [isOpen, scanned] = [false, 0];
  const watch = async (name, pauseMs) => {
    while (isOpen) await Promise.all([broker.call(name), sleep(pauseMs)]);
  };
  const search = async () => {
    for (let from = "newest"; isOpen; ) {
      const { json } = await broker.call("records", { topic: "archive", from, limit: 50, search: "no such text" });
      scanned += json.scanned_bytes;
      from = json.rest.length ? { backward: json.rest } : "newest";
    }
  };
  const p99 = async () => (await broker.json("bench -t load --mode produce -r 10000 --warmup 500ms -d 4s")).latency_us.produce.p99;
  const [closed, open] = [[], []];
  let openMs = 0;
  // Lets the kernel write out what the setup has left.
  execFileSync("sync");
  for (let round = 0; round < ROUNDS; round += 1) {
    closed.push(await p99());
    isOpen = true;
    const [started, viewers] = [performance.now(), [watch("cluster", 3000), watch("latency", 2000), search()]];
    open.push(await p99());
    isOpen = false;
    openMs += performance.now() - started;
    await Promise.all(viewers);
  }
  console.log(`producers' p99 in us, console closed: median ${median(closed)} of ${closed.join(", ")}`);
  console.log(`producers' p99 in us, console open:   median ${median(open)} of ${open.join(", ")}`);
  console.log(`change ${(100 * (median(open) / median(closed) - 1)).toFixed(1)} %, while searching ${(scanned / openMs / 1e3).toFixed(0)} MB/s`);
}

try {
  for (const part of [pages, latency]) if ([undefined, part.name].includes(process.argv[2])) await part();
} finally {
  await cleanUp();
}

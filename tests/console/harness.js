// Brokers, the command line and a headless Chromium for the console's tests. Everything runs on loopback.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import https from "node:https";
import { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const CACHE = process.env.CACHE ?? path.join(os.homedir(), ".cache/millstream");
const MILLSTREAM = path.resolve(process.env.MILLSTREAM ?? "target/debug/millstream");
const PATIENCE_MS = Number(process.env.PATIENCE_MS ?? 60_000);
const { chromium } = createRequire(path.join(CACHE, "javascript/"))("playwright-core");

export const MARKUP = `<img src=x onerror="document.title='owned'"><b id="injected">/?#%`;
export const work = fs.mkdtempSync(path.join(os.tmpdir(), "millstream-console."));
const children = new Set();
let browser;

process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  fs.rmSync(work, { recursive: true, force: true, maxRetries: 10 });
});
process.on("SIGTERM", () => process.exit(143));

export async function cleanUp() {
  await browser?.close();
  await Promise.all([...children].map(kill));
}

export async function kill(child) {
  if (child.kill("SIGKILL")) await once(child, "exit");
}

/** Retries until `check` stops throwing, and returns its result. */
export async function eventually(check) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(200);
    }
  }
}

/** Waits until `actual()` equals `expected`, which may be a function too. */
export function equalSoon(actual, expected) {
  return eventually(async () => assert.deepEqual(await actual(), await (typeof expected === "function" ? expected() : expected)));
}

/** A port that no other call, in this suite or another, is given. */
export async function freePort() {
  const chooser = fileURLToPath(new URL("../harness/ports.py", import.meta.url));
  const { stdout } = await promisify(execFile)("python3", [chooser, "1"]);
  return Number(stdout);
}

function run(args, env = {}) {
  const child = spawn(MILLSTREAM, args, { env: { ...process.env, ...env }, cwd: work });
  Object.assign(child, { output: "", errors: "" });
  child.stdout.setEncoding("utf8").on("data", (text) => (child.output += text));
  child.stderr.setEncoding("utf8").on("data", (text) => (child.errors += text));
  children.add(child);
  child.on("exit", () => children.delete(child));
  return child;
}

export class Broker {
  /** `properties` is a function of the broker, whose ports are known by then. */
  static async start(properties = () => ({}), env = {}) {
    const broker = new Broker();
    broker.address = `127.0.0.1:${await freePort()}`;
    broker.httpPort = await freePort();
    const all = {
      listeners: `PLAINTEXT://${broker.address}`,
      "log.dirs": fs.mkdtempSync(path.join(work, "data-")),
      "num.shards": 2,
      "shard.spin.us": 0,
      "offsets.topic.num.partitions": 3,
      "transaction.state.log.num.partitions": 3,
      "group.initial.rebalance.delay.ms": 0,
      "millstream.metrics.listener": `127.0.0.1:${broker.httpPort}`,
      ...properties(broker),
    };
    broker.url = `${all["millstream.metrics.ssl.enable"] ? "https" : "http"}://127.0.0.1:${broker.httpPort}`;
    broker.process = run(["serve", ...Object.entries(all).flatMap(([name, value]) => ["--override", `${name}=${value}`])], env);
    return broker;
  }

  async ready() {
    await eventually(async () => {
      const { text } = await this.request("/ready", { method: "GET" }).catch((error) => ({ text: error.message }));
      assert.equal(text, "ready\n", this.process.errors);
      assert.match(this.process.errors, /the \w+ is ready/);
    });
    return this;
  }

  /** The token in the link that the broker has logged, if the console takes one. */
  get token() {
    return /\/console\/#token=(\w+)\n/.exec(this.process.errors)?.[1];
  }

  /** Starts a command against this broker. */
  spawn(...args) {
    return run(args, { MILLSTREAM_BOOTSTRAP_SERVER: this.address, ...this.clientEnv });
  }

  async cli(args, input = "") {
    const child = this.spawn(...(typeof args === "string" ? args.split(" ") : args));
    child.stdin.on("error", () => {}).end(input);
    const [status] = await once(child, "close");
    // The doctor exits with 3 if it has findings.
    assert.ok(status === 0 || status === 3, `${args}: ${child.errors}`);
    return child.output;
  }

  async json(args) {
    return JSON.parse(await this.cli([...(typeof args === "string" ? args.split(" ") : args), "--json"]));
  }

  async request(target, { method = "POST", headers = {}, body = "" } = {}) {
    const request = (this.url.startsWith("https") ? https : http).request(this.url + target, { method, headers, ca: this.ca, servername: "localhost" });
    request.end(body);
    const [response] = await once(request, "response");
    const text = Buffer.concat(await response.toArray()).toString();
    return { status: response.statusCode, headers: response.headers, text };
  }

  /** A call of the console, as its pages make it. */
  async call(name, body = {}, headers = {}) {
    const response = await this.request(`/console/api/${name}`, { headers: { "X-Millstream-Session": this.token ?? "-", ...headers }, body: JSON.stringify(body) });
    return { ...response, json: response.headers["content-type"] === "application/json" ? JSON.parse(response.text) : null };
  }
}

/** Three brokers, of which the first is the controller. */
export async function startCluster(properties = {}) {
  const controller = `127.0.0.1:${await freePort()}`;
  const brokers = [];
  for (const node of [1, 2, 3]) {
    brokers.push(await Broker.start(({ address }) => ({
      "node.id": node,
      "process.roles": node === 1 ? "broker,controller" : "broker",
      listeners: `PLAINTEXT://${address}${node === 1 ? `,CONTROLLER://${controller}` : ""}`,
      "controller.listener.names": "CONTROLLER",
      "controller.quorum.bootstrap.servers": controller,
      "offsets.topic.replication.factor": 3,
      "transaction.state.log.replication.factor": 3,
      ...properties,
    })));
  }
  return Promise.all(brokers.map((broker) => broker.ready()));
}

/**
 * A browser tab with its own storage, in which the link with `token` has been opened. `problems` collects script errors,
 * policy violations and requests to others.
 */
export async function newTab(broker, { token } = broker) {
  const executablePath = process.env.PATH.split(":").map((folder) => path.join(folder, "chromium")).find(fs.existsSync);
  browser ??= await chromium.launch({ executablePath, args: ["--disable-gpu", "--no-pings", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"] });
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ignoreHTTPSErrors: true, timezoneId: "UTC" });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => /Content.Security.Policy|Trusted/i.test(message.text()) && problems.push(message.text()));
  page.on("request", (request) => request.url().replace("blob:", "").startsWith(broker.url) || problems.push(request.url()));
  // CONSOLE_FILES=src/console/web tries changes of the pages without a build.
  if (process.env.CONSOLE_FILES) {
    await context.route(/\/console\/.*\.(js|css)$/, (route) =>
      route.fulfill({ path: path.join(process.env.CONSOLE_FILES, route.request().url().split("/console/")[1]) }));
  }
  const loaded = () => page.waitForFunction(() => document.querySelector("main[aria-busy=false]:not([data-left]), .gate .card") && !document.querySelector("[aria-busy=true]"));
  if (token) {
    await page.goto(`${broker.url}/console/#token=${token}`);
    await loaded();
  }
  return {
    page,
    problems,
    loaded,
    async open(hash) {
      const url = `${broker.url}/console/#/${hash}`;
      await page.evaluate(() => document.querySelector("main")?.toggleAttribute("data-left", true));
      await (page.url() === url ? page.reload() : page.goto(url));
      await loaded();
    },
    /** The rows of a table, as objects of text by column title. A cell with an exact value has that. */
    rows: (label) => page.evaluate((label) => {
      const table = document.querySelector(`table[aria-label="${label}"]`);
      const text = (cell) => cell.querySelector("data")?.value ?? cell.textContent;
      return [...(table?.tBodies[0].rows ?? [])].filter((row) => row.cells.length > 1).map((row) =>
        Object.fromEntries([...row.cells].map((cell, index) => [table.tHead.rows[0].cells[index].textContent, text(cell)])));
    }, label),
    figure: (label) => page.locator(`[data-figure="${label}"]`).textContent(),
    text: () => page.locator("#app").textContent(),
    /** What is cut off, touches its neighbour or breaks inside a word, in a window of this width. */
    async layoutFaults(width) {
      await page.setViewportSize({ width, height: 900 });
      const faults = await page.evaluate(() => {
        const all = (selector, root = document) => [...root.querySelectorAll(selector)].filter((element) => element.checkVisibility());
        const touches = (label, index, labels) => index > 0 && label.getBoundingClientRect().left - labels[index - 1].getBoundingClientRect().right < 4;
        const breaksWord = ({ firstChild: text }) => text instanceof Text && [...text.data.matchAll(/\w+/g)].some(({ 0: word, index }) => {
          const range = new Range();
          range.setStart(text, index);
          range.setEnd(text, index + word.length);
          return range.getClientRects().length > 1;
        });
        return [
          ...(document.documentElement.scrollWidth > innerWidth ? ["the page is too wide"] : []),
          ...all(".scroll").filter((box) => box.scrollWidth > box.clientWidth).map((box) => `cut: ${box.ariaLabel}`),
          ...all(".plot").filter((plot) => all(".x-tick", plot).some(touches)).map((plot) => `labels touch: ${plot.ariaLabel}`),
          ...all(".tile dd, .card h2").filter(breaksWord).map((figure) => `broken: ${figure.textContent}`),
        ];
      });
      await page.setViewportSize({ width: 1440, height: 900 });
      return faults;
    },
    /** With SCREENSHOTS=folder, saves the page in light and dark, wide and narrow. */
    async shoot(name) {
      if (!process.env.SCREENSHOTS) return;
      for (const [width, colorScheme] of [[400, "dark"], [400, "light"], [1280, "dark"], [1280, "light"]]) {
        await page.setViewportSize({ width, height: 900 });
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name}-${width}-${colorScheme}.png`), fullPage: true });
      }
      await page.setViewportSize({ width: 1440, height: 900 });
    },
  };
}

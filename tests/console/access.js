// Who gets into the console, and what they see there. Also the probes.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import path from "node:path";
import { after, test } from "node:test";
import { Broker, cleanUp, eventually, freePort, kill, newTab, work } from "./harness.js";

const WRITABLE = { "millstream.console.mode": "read-write" };
const NO_TOKEN = { "X-Millstream-Session": "-" };
const NEW_TOPIC = { topic: "intruder", settings: [] };
const RECORDS = { topic: "secret-topic", from: "oldest", limit: 10 };
const PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const ACL = { principal: "User:reader", permission: "Allow", operation: "Read", resource_type: "Topic", resource: "shared", pattern: "Literal", host: "*" };
const READS = {
  cluster: {}, quorum: {}, latency: {}, history: { seconds: 3600 }, topics: { internal: true }, topic: RECORDS, "topic-settings": RECORDS, records: RECORDS,
  export: { ...RECORDS, format: "json" }, groups: {}, group: { group: "secret-group" },
  transactions: { all: true }, users: {}, acls: {}, doctor: { start: false }, "preview-reset": { group: "secret-group", to: "earliest" },
  quotas: {}, "broker-settings": { broker: 1 }, balancer: {}, events: {}, "topic-subjects": RECORDS,
  "preview-setting": { name: "log.retention.ms", value: "1" },
};
const CHANGES = {
  "create-topic": NEW_TOPIC,
  "add-partitions": { ...RECORDS, partitions: 2 },
  "alter-setting": { ...RECORDS, name: "retention.ms", value: "1" },
  produce: { ...RECORDS, value: "x", headers: [] },
  "register-schema": { subject: "secret-topic-value", schema_type: "AVRO", schema: '"string"' },
  "reset-offsets": { group: "secret-group", offsets: [["secret-topic", 0, "0"]] },
  "delete-topic": { ...RECORDS, confirmation: "secret-topic" },
  "empty-topic": { ...RECORDS, confirmation: "secret-topic" },
  "delete-group": { group: "secret-group", confirmation: "secret-group" },
  "alter-broker": { name: "log.retention.ms", value: "1" },
  "set-maintenance": { broker: 1, enabled: true },
  "set-balancer": { enabled: true },
  "set-quota": { entity: [["user", null]], values: { producer_byte_rate: 1 } },
  "delete-quota": { entity: [["user", null]], confirmation: "default" },
  "add-acls": { acls: [ACL] },
  "delete-acl": { acl: ACL, confirmation: ACL.principal },
  "create-user": { user: "intruder", password: "x" },
  "change-password": { user: "reader", password: "x" },
  "delete-user": { user: "reader", confirmation: "reader" },
};

after(cleanUp);

async function start(properties = {}) {
  const broker = await (await Broker.start(() => properties)).ready();
  await broker.cli("produce secret-topic", "hidden-value\n");
  return broker;
}

const status = async (response) => (await response).status;
const topicNames = async (broker) => (await broker.json("topics list --exclude-internal")).topics.map(({ name }) => name);

test("by default it is read-only, and only for the holder of the token", async () => {
  const broker = await start();
  assert.equal((await broker.call("records", RECORDS)).json.records.length, 1);
  for (const [name, body] of Object.entries(CHANGES)) assert.match((await broker.call(name, body)).json.error, /read-only/, name);
  for (const [name, body] of Object.entries({ ...READS, ...CHANGES })) assert.equal(await status(broker.call(name, body, NO_TOKEN)), 401, name);
  assert.equal(await status(broker.call("login", { password: "" }, NO_TOKEN)), 400);
  for (const remote of [{ Host: `192.0.2.1:${broker.httpPort}` }, { "X-Forwarded-For": "192.0.2.1" }]) {
    assert.equal(await status(broker.call("records", RECORDS, remote)), 200);
    assert.equal(await status(broker.request("/metrics", { method: "GET", headers: remote })), 200);
  }
  assert.match((await broker.request("/", { method: "GET" })).text, /^Millstream .*\n\/metrics/);
  assert.match((await broker.request("/console/", { method: "GET" })).headers["content-security-policy"], /default-src 'none'/);
  assert.equal(await status(broker.call("topics", { padding: "x".repeat(2 ** 21) })), 413);
  for (const bad of [{ from: { offset: "1e3" } }, { partition: 9 }, { limit: -1 }, { search: "x".repeat(257) }]) {
    assert.equal(await status(broker.call("records", { ...RECORDS, ...bad })), 400, JSON.stringify(bad));
  }
  const extremes = { backward: [[0, "-9223372036854775808", "9223372036854775807"], [7, "0", "9223372036854775807"]] };
  assert.equal((await broker.call("records", { ...RECORDS, from: extremes })).json.records.length, 1);
  await broker.cli("produce crowded --input json", JSON.stringify({ value: "x", headers: Array(10_001).fill({ key: "", value: null }) }));
  assert.match((await broker.call("export", { ...READS.export, topic: "crowded" })).json.error, /too large to export/);
  await kill(broker.process);
});

test("opening the printed link is the whole login, and its token goes nowhere else", async () => {
  const broker = await start();
  const link = /console at (\S+)/.exec(broker.process.errors)[1];
  const tab = await newTab(broker, {});
  const requests = [];
  tab.page.on("request", (request) => requests.push(request));
  const showsTopic = async () => {
    await tab.open("topics");
    assert.match(await tab.text(), /secret-topic/);
  };
  await tab.open("topics");
  assert.match(await tab.text(), /Open the link/);
  await tab.page.goto(link);
  await tab.page.getByText("Brokers up").waitFor();
  assert.equal(tab.page.url(), `${broker.url}/console/#/`);
  await showsTopic();
  await tab.page.goto(`${broker.url}/console/#token=wrong`);
  await tab.page.getByText("Brokers up").waitFor();
  await showsTopic();
  await tab.page.getByRole("button", { name: "Log out" }).press("Enter");
  await tab.page.getByText("Open the link").waitFor();
  for (const request of requests) assert.ok(!`${request.url()} ${request.headers().referer}`.includes(broker.token), request.url());
  assert.deepEqual(tab.problems, []);
  await kill(broker.process);
});

test("another origin or host changes nothing", async () => {
  const broker = await start(WRITABLE);
  for (const headers of [
    { Origin: "http://other.example" }, { Origin: "null" }, { "Sec-Fetch-Site": "cross-site" },
    { Host: `other.example:${broker.httpPort}`, Origin: `http://other.example:${broker.httpPort}` },
  ]) {
    assert.equal(await status(broker.call("create-topic", NEW_TOPIC, headers)), 403, JSON.stringify(headers));
  }
  const site = http.createServer((_, response) => response.end("another site")).listen(await freePort(), "127.0.0.1");
  await once(site, "listening");
  const { page } = await newTab(broker);
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  await page.evaluate(async ([url, body, token]) => {
    await fetch(url, { method: "POST", mode: "no-cors", body }).catch(() => null);
    await fetch(url, { method: "POST", headers: { "X-Millstream-Session": token }, body }).catch(() => null);
  }, [`${broker.url}/console/api/create-topic`, JSON.stringify(NEW_TOPIC), broker.token]);
  await page.close();
  site.close();
  assert.deepEqual(await topicNames(broker), ["secret-topic"]);
  assert.equal(await status(broker.call("create-topic", NEW_TOPIC, { Origin: broker.url })), 200);
  assert.match(broker.process.errors + (await topicNames(broker)), /intruder/);
  await kill(broker.process);
});

test("behind a port mapping, the doctor and the events reach their own broker", async () => {
  const outside = await freePort();
  const broker = await (await Broker.start(() => ({ "advertised.listeners": `PLAINTEXT://127.0.0.1:${outside}` }))).ready();
  await broker.call("doctor", { start: true });
  const report = await eventually(async () => (await broker.call("doctor", { start: false })).json.report ?? assert.fail("still running"));
  assert.deepEqual([report.brokers, report.findings, report.skipped], [1, [], []]);
  const { supported, missing } = (await broker.call("events")).json;
  assert.deepEqual([supported, missing], [true, []]);
  await kill(broker.process);
});

test("a password admits other machines, and guesses are limited", async () => {
  const broker = await start({ "millstream.console.password": "open sesame", "millstream.console.hosts": "console.example" });
  const remote = { Host: "console.example", "X-Forwarded-For": "192.0.2.1" };
  assert.equal(await status(broker.call("records", RECORDS)), 401);
  const { token } = (await broker.call("login", { password: "open sesame" }, remote)).json;
  const session = { ...remote, "X-Millstream-Session": token };
  assert.equal(await status(broker.call("records", RECORDS, session)), 200);
  await broker.call("logout", {}, session);
  assert.equal(await status(broker.call("records", RECORDS, session)), 401);
  const guesses = await Promise.all(Array.from({ length: 12 }, () => status(broker.call("login", { password: "open" }))));
  assert.deepEqual(guesses.sort(), [...Array(10).fill(401), 429, 429]);
  await kill(broker.process);
});

test("a page whose session has ended asks for the login, and then continues", async () => {
  const broker = await start({ "millstream.console.password": "open sesame" });
  const tab = await newTab(broker);
  const logIn = async () => {
    await tab.page.locator("[name=password]").fill("open sesame");
    const [response] = await Promise.all([tab.page.waitForResponse("**/api/login"), tab.page.keyboard.press("Enter")]);
    await tab.page.getByText("hidden-value").waitFor();
    return (await response.json()).token;
  };
  await tab.open("topics/secret-topic?from=live");
  await broker.call("logout", {}, { "X-Millstream-Session": await logIn() });
  await tab.page.locator("[name=password]").waitFor();
  assert.doesNotMatch(await tab.text(), /hidden-value/);
  await logIn();
  assert.deepEqual(tab.problems, []);
  await kill(broker.process);
});

test("the metrics password opens no records, and does not guard the probes", async () => {
  const broker = await start({ "millstream.metrics.password": "scraper" });
  const basic = { Authorization: `Basic ${btoa("metrics:scraper")}` };
  assert.equal(await status(broker.call("records", RECORDS)), 200);
  assert.equal(await status(broker.call("records", RECORDS, { ...basic, ...NO_TOKEN })), 401);
  assert.equal(await status(broker.request("/live", { method: "GET", headers: { Host: "pod.example" } })), 200);
  await kill(broker.process);
});

test("switched off, only metrics and probes are left", async () => {
  const broker = await start({ "millstream.console.mode": "off" });
  assert.equal(await status(broker.request("/console/", { method: "GET" })), 404);
  assert.equal(await status(broker.call("topics")), 405);
  assert.equal(await status(broker.request("/", { method: "GET", headers: { Accept: "text/html" } })), 200);
  await kill(broker.process);
});

test("a broker without its controller is live but not ready", async () => {
  const address = `127.0.0.1:${await freePort()}`;
  const quorum = { "controller.listener.names": "CONTROLLER", "controller.quorum.bootstrap.servers": address };
  const broker = await Broker.start(() => ({ ...quorum, "node.id": 2, "process.roles": "broker" }));
  await eventually(async () => assert.equal(await status(broker.request("/live", { method: "GET" })), 200));
  const waiting = await broker.request("/ready", { method: "GET" });
  assert.equal(waiting.status, 503);
  assert.match(waiting.text, /controller/);
  const controller = await Broker.start(() => ({ ...quorum, "process.roles": "controller", listeners: `CONTROLLER://${address}` }));
  await Promise.all([controller.ready(), broker.ready()]);
  assert.match((await controller.call("session")).json.error, /only a controller/);
  await Promise.all([kill(broker.process), kill(controller.process)]);
});

test("on a secured cluster it acts as the logged-in user", async (t) => {
  const file = (name, text) => (fs.writeFileSync(path.join(work, name), text), path.join(work, name));
  const pem = execFileSync("openssl", [
    ..."req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -days 1 -subj /CN=localhost".split(" "),
    "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1",
  ], { encoding: "utf8", stdio: "pipe" });
  const certificate = pem.slice(pem.indexOf("-----BEGIN CERTIFICATE"));
  const trust = { "ssl.truststore.type": "PEM", "ssl.truststore.location": file("trust.pem", certificate) };
  const internal = `127.0.0.1:${await freePort()}`;
  // The console must use neither the internal listener nor this login of the process.
  const jaas = file("jaas.conf", `KafkaClient { ${PLAIN} username="admin" password="admin-pw"; };`);
  const broker = await Broker.start(({ address }) => ({
    ...WRITABLE,
    ...trust,
    listeners: `PLAINTEXT://${internal},SASL_SSL://${address}`,
    "ssl.keystore.type": "PEM",
    "ssl.keystore.location": file("broker.pem", pem),
    "millstream.metrics.ssl.enable": true,
    "millstream.schema.registry.listener": "127.0.0.1:0",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
    "listener.name.sasl_ssl.plain.sasl.jaas.config": `${PLAIN} user_admin="admin-pw";`,
    "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:ANONYMOUS",
  }), { KAFKA_OPTS: `-Djava.security.auth.login.config=${jaas}` });
  const secured = broker.address;
  Object.assign(broker, { ca: certificate, address: internal });
  await broker.ready();
  await broker.cli("produce secret-topic", "hidden-value\n");
  await broker.cli("produce shared", "shared-value\n");
  await broker.cli("groups reset secret-group --topic secret-topic --to-latest --execute");
  for (const user of ["reader", "nobody"]) await broker.cli(`users set ${user} --mechanism SCRAM-SHA-512`, `${user}-pw\n`);
  await broker.cli("acls add --allow reader --operation read --topic shared");
  await broker.cli("acls add --allow reader --operation describe --cluster");
  const logIn = async (user) => {
    const { json } = await broker.call("login", { user, password: `${user}-pw` });
    return { "X-Millstream-Session": json.token ?? assert.fail(json.error) };
  };

  await t.test("without a login nothing is served, even on loopback", async () => {
    for (const [name, body] of Object.entries({ ...READS, ...CHANGES })) assert.equal(await status(broker.call(name, body)), 401, name);
    assert.equal(await status(broker.call("login", { user: "admin", password: "wrong" })), 401);
  });

  await t.test("a user without rights sees and changes nothing, whatever others have seen", async () => {
    const [admin, nobody] = [await logIn("admin"), await logIn("nobody")];
    await eventually(async () => assert.ok((await broker.call("group", READS.group, admin)).json.lags.length > 0));
    assert.match((await broker.call("events", {}, admin)).text, /secret-topic/);
    for (const name of ["cluster", "latency", "topics", "groups", "transactions", "doctor", "events", "preview-setting"]) {
      assert.doesNotMatch((await broker.call(name, READS[name], nobody)).text, /secret|shared|offsets|buckets|bytes_in|data-/, name);
    }
    assert.equal((await broker.call("history", READS.history, admin)).json.brokers.length, 1);
    assert.deepEqual((await broker.call("history", READS.history, nobody)).json.brokers, []);
    for (const name of ["quorum", "topic", "topic-settings", "topic-subjects", "records", "export", "group", "users", "acls", "quotas", "broker-settings", "balancer", "preview-reset", ...Object.keys(CHANGES)]) {
      assert.ok([403, 404].includes(await status(broker.call(name, READS[name] ?? CHANGES[name], nobody))), name);
    }
    assert.deepEqual(await topicNames(broker), ["secret-topic", "shared"]);
  });

  await t.test("Describe on the cluster opens no topic or group", async () => {
    const reader = await logIn("reader");
    assert.match((await broker.call("events", {}, reader)).text, /shared/);
    for (const name of ["cluster", "latency", "history", "topics", "groups", "events"]) assert.doesNotMatch((await broker.call(name, READS[name], reader)).text, /secret-topic/, name);
    for (const name of ["records", "group"]) assert.equal(await status(broker.call(name, READS[name], reader)), 403, name);
  });

  await t.test("in the browser", async () => {
    const tab = await newTab(broker);
    const enter = async (user, password = `${user}-pw`) => {
      await tab.page.locator("[name=user]").fill(user);
      await tab.page.locator("[name=password]").fill(password);
      await tab.page.keyboard.press("Enter");
    };
    await tab.open("topics");
    await enter("reader", "wrong");
    await tab.page.getByRole("alert").waitFor();
    await tab.shoot("login");
    await enter("reader");
    await eventually(async () => assert.deepEqual((await tab.rows("Topics")).map((row) => row.Name), ["shared"]));
    await tab.open("topics/shared");
    assert.equal((await tab.rows("Records"))[0].Value, "shared-value");
    await tab.open("security/acls");
    assert.deepEqual((await tab.rows("ACLs")).map((row) => Object.values(row).toSpliced(1, 1).slice(0, -1).join(" ")), [
      "User:reader Allow Read Topic shared Literal *", "User:reader Allow Describe Cluster kafka-cluster Literal *",
    ]);
    await tab.shoot("acls");
    await tab.page.getByRole("button", { name: "Log out" }).press("Enter");
    await enter("nobody");
    await tab.page.getByText("Not allowed").waitFor();
    for (const hash of ["cluster", "latency", "latency/history", "topics", "groups", "transactions", "security"]) {
      await tab.open(hash);
      assert.doesNotMatch(await tab.text(), /secret|shared|reader/, hash);
      if (hash === "cluster") await tab.shoot("no-rights");
    }
    assert.deepEqual(tab.problems, []);
  });

  await t.test("neither the doctor nor the console takes a transaction that the user may not describe for a hanging one", async () => {
    const properties = Object.entries({
      ...trust,
      "security.protocol": "SASL_SSL",
      "sasl.mechanism": "SCRAM-SHA-512",
      "sasl.jaas.config": 'org.apache.kafka.common.security.scram.ScramLoginModule required username="reader" password="reader-pw";',
    });
    const config = file("reader.properties", properties.map((pair) => pair.join("=")).join("\n"));
    const producer = broker.spawn(..."bench -t shared -r 5 --mode produce --transaction-records 100000 --warmup 0 -d 10m".split(" "));
    await eventually(async () => {
      const { findings, skipped } = await broker.json(["doctor", "-i", "1", "-b", secured, "--command-config", config]);
      assert.deepEqual(findings, []);
      assert.match(skipped.find(({ check }) => check === "blocking_transaction").reason, /Describe on all transactional ids/);
    });
    const { uncoordinated } = (await broker.call("transactions", {}, await logIn("reader"))).json;
    assert.deepEqual(uncoordinated.rows.map(({ state }) => state), ["Unknown"]);
    await kill(producer);
  });
});

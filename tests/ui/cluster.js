// Real agents on a loopback network of their own, and the datacenter that the tests look at.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

export const TIMEOUT = 60_000;
export const MANAGEMENT = randomUUID();
const ACLS = `primary_datacenter = "dc1" acl { enabled = true default_policy = "deny" tokens {
  initial_management = "${MANAGEMENT}" agent = "${MANAGEMENT}" dns = "${MANAGEMENT}" replication = "${MANAGEMENT}" } }`;

for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

export async function eventually(what, probe) {
  let cause;
  for (const end = Date.now() + TIMEOUT; Date.now() < end; await sleep(50)) {
    const found = await probe().catch((error) => void (cause = error));
    if (found) return found;
  }
  throw new Error(`timed out until ${what}`, { cause });
}

class Agent {
  constructor(name, address, directory, flags) {
    Object.assign(this, { name, address, url: `http://${address}:8500`, log: `${directory}/${name}.log` });
    this.flags = ["agent", `-node=${name}`, `-bind=${address}`, `-client=${address}`, `-data-dir=${directory}/${name}`, ...flags];
  }

  async start() {
    const log = openSync(this.log, "a");
    this.child = spawn(process.env.MUSTER, this.flags, { stdio: ["ignore", log, log] });
    this.exited = once(this.child, "exit");
    await eventually(`${this.name} listens`, async () => this.child.exitCode !== null || this.api("agent/version"));
    assert.equal(this.child.exitCode, null, readFileSync(this.log, "utf8"));
    return this;
  }

  async kill() {
    this.child.kill("SIGKILL");
    await this.exited;
  }

  // The parsed response, or null for a 404.
  async api(path, body, method = body === undefined ? "GET" : "PUT") {
    const sent = typeof body === "object" && !Buffer.isBuffer(body) ? JSON.stringify(body) : body;
    const response = await fetch(`${this.url}/v1/${path}`, { method, body: sent, headers: { "X-Consul-Token": MANAGEMENT } });
    const text = await response.text();
    if (response.status === 404 && method === "GET") return null;
    assert.equal(response.status, 200, `${method} ${path}: ${text}`);
    return response.headers.get("content-type") === "application/json" ? JSON.parse(text) : text;
  }

  async register(Name, ID, Port, Tags = []) {
    await this.api("agent/service/register", { Name, ID, Port, Tags, Check: { Name: "Readiness", TTL: "24h", Status: "passing" } });
    await this.report(ID, "passing", "ready");
  }

  report(id, Status, Output) {
    return this.api(`agent/check/update/service:${id}`, { Status, Output });
  }

  async transact(operations) {
    for (let at = 0; at < operations.length; at += 120) await this.api("txn", operations.slice(at, at + 120));
  }

  async tokenWith(Name, Rules) {
    await this.api("acl/policy", { Name, Rules });
    return this.api("acl/token", { Description: Name, Policies: [{ Name }] });
  }
}

export class Cluster {
  agents = [];
  network = `127.${randomInt(1, 255)}.${randomInt(256)}`;
  directory = mkdtempSync(`${tmpdir()}/muster-ui-`);

  constructor(...flags) {
    this.flags = flags;
    process.on("exit", () => {
      for (const agent of this.agents) agent.child.kill("SIGKILL");
      rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 });
    });
  }

  add(name, ...flags) {
    this.agents.push(new Agent(name, `${this.network}.${this.agents.length + 1}`, this.directory, [...this.flags, ...flags]));
    return this.agents.at(-1).start();
  }

  join(name, ...flags) {
    return this.add(name, "-ui", `-hcl=${ACLS}`, `-retry-join=${this.network}.1`, "-retry-interval=1s", ...flags);
  }

  federate(dc) {
    const flags = ["-server", "-bootstrap-expect=1", `-datacenter=${dc}`, `-retry-join-wan=${this.network}.1`];
    return this.add(`${dc}-s1`, `-hcl=${ACLS}`, ...flags);
  }

  // Three servers and the client agent that the browser talks to.
  async form() {
    const flags = ["-server", "-bootstrap-expect=3", '-hcl=autopilot { cleanup_dead_servers = false server_stabilization_time = "1s" }'];
    // A save reads its key first. Under a lease it then begins although the quorum has just been lost.
    flags.push("-hcl=performance { read_lease = true }");
    this.servers = await Promise.all(["s1", "s2", "s3"].map((name) => this.join(name, ...flags)));
    const dashboard = 'ui_config { dashboard_url_templates { service = "https://dashboards.test/{{Datacenter}}/{{Service.Name}}" } }';
    this.client = await this.join("app-1", "-node-meta=rack:r7", `-hcl=${dashboard}`);
    await this.settle();
    return this;
  }

  settle() {
    return eventually("the cluster is whole", async () => {
      const [{ Servers }, checks] = [await this.client.api("explain/leader?quick"), await this.client.api("health/state/passing?filter=CheckID==serfHealth")];
      return Servers.filter(({ Role }) => ["leader", "follower"].includes(Role)).length === 3 && checks.length >= 4;
    });
  }

  leader() {
    return eventually("there is a leader", async () => {
      const address = await this.client.api("status/leader");
      return this.servers.find((server) => `${server.address}:8300` === address);
    });
  }

  // A small shop in which `payments` is down and one instance of `checkout` fails.
  async populate() {
    const { client, servers } = this;
    const services = { checkout: ["http", "v2"], web: ["http", "public"], search: ["grpc"], postgres: ["primary"], payments: ["grpc", "pci"] };
    for (const [at, [name, tags]] of Object.entries(services).entries()) {
      const hosts = [client, ...servers].slice(0, at < 3 ? 3 : 1);
      for (const [number, agent] of hosts.entries()) await agent.register(name, `${name}-${number + 1}`, 8080 + at, tags);
    }
    const report = async (agent, id, status, output) => {
      await agent.report(id, status, output);
      await eventually("it is synced", async () => (await client.api(`health/state/${status}`)).some((check) => check.ServiceID === id));
    };
    for (const shards of [4, 8]) await client.api("kv/config/checkout/limits", JSON.stringify({ timeout: "2s", shards, retries: 3 }, null, 2));
    for (const key of ["config/checkout/currency", "config/web/banner", "flags/new-cart", "release"]) await client.api(`kv/${key}`, "on");
    this.session = (await client.api("session/create", { Name: "nightly-backup", TTL: "1h", NodeChecks: [] })).ID;
    await client.api(`kv/locks/backup?acquire=${this.session}`, "app-1");
    await report(servers[0], "checkout-2", "warning", "p99 latency is 840 ms");
    await report(servers[0], "checkout-2", "critical", "database pool exhausted: 0 of 20 connections free");
    await report(servers[1], "search-3", "warning", "the index is 14 minutes old");
    await report(client, "payments-1", "critical", "certificate of the card gateway has expired");
    return this;
  }

  stop() {
    return Promise.all(this.agents.map((agent) => agent.kill()));
  }
}

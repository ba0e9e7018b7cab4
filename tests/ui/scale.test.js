// Every screen with 100 services, and with 10,000 services of 10 instances on 5,000 nodes, of which 1 % fail. The time
// limit needs an optimised binary.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Cluster, MANAGEMENT } from "./cluster.js";

const PATHS = ["overview", "services", "services?filter=service-7", "services?filter=tag:v3", "services?filter=node", "services?sort=name&from=50",
  "services/service-0", "services/service-0/instances/node-0/instance-0", "nodes", "nodes?view=grid", "nodes/node-0", "servers", "kv",
  "kv/config/", "kv/config/service-0", "sessions", "locks", "queries", "events", "acls/tokens"];

function* rows(from, to) {
  for (let at = from / 2; at < to / 2; at++) yield { Node: { Verb: "set", Node: { Node: `node-${at}`, Address: "192.0.2.1" } } };
  for (let at = from * 10; at < to * 10; at++) {
    const [Node, ID, Service] = [`node-${from / 2 + (at % ((to - from) / 2))}`, `instance-${at}`, `service-${Math.floor(at / 10)}`];
    yield { Service: { Verb: "set", Node, Service: { ID, Service, Port: 80, Tags: ["http", `v${Math.floor(at / 10) % 7}`] } } };
    yield { Check: { Verb: "set", Check: { Node, CheckID: ID, Name: "HTTP", ServiceID: ID, Status: at % 100 ? "passing" : "critical" } } };
    if (at % 10 === 0) yield { KV: { Verb: "set", Key: `config/${Service}` } };
  }
}

async function measure(agent, path) {
  const samples = [];
  for (let round = 0; round < 7; round++) {
    // A write keeps the server from reusing its last answer.
    await agent.api("kv/round", `${round}`);
    const began = performance.now();
    const response = await fetch(`${agent.url}/ui/dc1/${path}`, { headers: { "X-Consul-Token": MANAGEMENT } });
    samples.push({ bytes: (await response.arrayBuffer()).byteLength, ms: Math.round(performance.now() - began) });
    assert.equal(response.status, 200, path);
  }
  return samples.sort((one, other) => one.ms - other.ms)[3];
}

test("screens stay small and fast", async (t) => {
  const cluster = await new Cluster().form();
  t.after(() => cluster.stop());
  const [small, misses] = [{}, []];
  await (await cluster.leader()).transact([...rows(0, 100)]);
  for (const path of PATHS) small[path] = (await measure(cluster.client, path)).ms;
  await (await cluster.leader()).transact([...rows(100, 10_000)]);
  for (const path of PATHS) {
    const { bytes, ms } = await measure(cluster.client, path);
    t.diagnostic(`${path}: ${small[path]} ms, then ${ms} ms and ${bytes} bytes`);
    if (bytes >= 200_000 || ms > Math.max(2 * small[path], 100)) misses.push(path);
  }
  assert.deepEqual(misses, []);
});

// What people do in the web UI, apart from the tasks of gate.test.js.
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { Cluster, MANAGEMENT, eventually } from "./cluster.js";
import { tasksOn } from "./person.js";

const cluster = await (await new Cluster().form()).populate();
const [task, { client, servers }] = [tasksOn(cluster), cluster];
const served = async (service) => (await client.api(`health/service/${service}?passing`)).map((row) => row.Service.ID).join();

task("search services by name, tag, node and status", async (me) => {
  await me.click("Services");
  const results = { POST: ["postgres"], "tag:grpc": ["payments", "search"], "node:s3": ["consul"], "critical http": ["checkout"], zzz: [] };
  for (const [text, rows] of Object.entries(results)) {
    await me.search(text);
    await me.seesRows(...rows);
  }
  await me.follow("Show all", "critical 2", "A–Z");
  await me.seesRows("checkout", "payments");
  await me.open("dc1/services?status=critical,passing&filter=name:p&sort=name");
  await me.seesRows("payments", "postgres");
});

task("get the same answer from dig and curl", async (me) => {
  await me.follow("Services", "web");
  assert.equal(await me.page.getByText("Open dashboard").getAttribute("href"), "https://dashboards.test/dc1/web");
  await me.click("web-2");
  await me.page.getByText("Copy").first().click();
  const lines = [await me.page.evaluate(() => navigator.clipboard.readText()), await me.page.locator(".copyable code").last().innerText()];
  const [dns, http] = lines.map((line) => `${execSync(line, { env: { PATH: process.env.PATH, CONSUL_HTTP_TOKEN: MANAGEMENT }, stdio: "pipe" })}`);
  assert.match(dns, /ANSWER: 3/);
  assert.deepEqual(JSON.parse(http).map((row) => row.Service.ID), ["web-2"]);
}, { permissions: ["clipboard-read", "clipboard-write"] });

task("ask the agents about a service", async (me) => {
  await me.follow("payments", "Ask the agents");
  await me.sees(/none is served.*payments-1 is hidden/s, "#explanation");
});

for (const [what, path, left] of [
  ["an instance of this agent", ["Services", "web", "web-1"], "web-2,web-3"],
  ["an instance of another agent", ["Services", "web", "web-2"], "web-1,web-3"],
  ["another node", ["Nodes", "s2"], "web-1,web-2"],
]) {
  task(`put ${what} into maintenance and back`, async (me) => {
    await me.follow(...path, "Start maintenance");
    await me.submit("Start maintenance", { Reason: "kernel upgrade" });
    await me.sees(/in maintenance.*kernel upgrade/, "#explanation");
    assert.equal(await served("web"), left);
    await me.click("End maintenance");
    await me.submit("End maintenance");
    await me.sees("passing", "#heading");
    assert.equal(await served("web"), "web-1,web-2,web-3");
  });
}

task("keep another node in maintenance through its restart", async (me) => {
  await me.follow("Nodes", "s3", "Start maintenance");
  await me.submit("Start maintenance");
  await servers[2].kill();
  const stray = { Node: "s3", SkipNodeUpdate: true, Check: { Name: "stray" } };
  await eventually("there is a check for anti-entropy to remove", () => client.api("catalog/register", stray));
  await servers[2].start();
  await eventually("it has run", async () => !(await client.api("health/node/s3")).some((check) => check.Name === "stray"));
  await me.page.reload();
  await me.click("End maintenance");
  await me.submit("End maintenance");
  await me.sees("passing", "#heading");
});

task("find the failing node in the grid, and page through the table", async (me) => {
  await client.transact(Array.from({ length: 120 }, (_, at) => ({ Node: { Verb: "set", Node: { Node: `edge-${at}`, Address: "192.0.2.1" } } })));
  await client.api("catalog/register", { Node: "edge-77", SkipNodeUpdate: true, Check: { Name: "Disk", Output: "98% full" } });
  await me.follow("Nodes", "Next", "Next");
  await me.sees("101–124 of 124");
  await me.follow("Grid", "edge-77: critical");
  await me.sees("98% full", "#checks");
});

task("transfer leadership", async (me) => {
  const leader = await cluster.leader();
  const next = servers.find((server) => server !== leader);
  await me.click("Servers");
  await me.sees(/0 entries\s+\d+\.\d+\.\d+/);
  await me.click("Make leader", me.row(next.name));
  await me.sees("3 voters, a quorum of 2, 3 responding.");
  await me.submit("Transfer leadership");
  await me.sees(`${next.name} leader since`);
});

task("read the doctor's report and the timeline", async (me) => {
  await me.click("Doctor");
  await me.sees(/\d+ problems?\. Service \S+ has 0 of/);
  await me.sees("No server keeps a continuous backup.");
  await me.sees(/s\d became the leader in term/);
});

task("browse and search the key tree", async (me) => {
  await me.click("Keys");
  await me.sees(/config\/\s+3 keys/);
  await me.click("config/");
  await me.seesRows("checkout/", "web/");
  await me.search("LIM");
  await me.click("checkout/limits");
  await me.sees('"shards": 8');
  assert.equal(await me.page.locator("textarea").count(), 0);
});

task("create a key, and correct its JSON and its name", async (me) => {
  await me.follow("Keys", "flags/", "New key");
  await me.submit("Save", { Name: "new-cart", Value: '{"a": 1,\n}' });
  await me.seesWrong("Value", '{"a": 1,\n}');
  await me.sees("line 2");
  await me.submit("Save", { Value: '\n{"a": 1}' });
  await me.seesWrong("Name", "new-cart");
  await me.submit("Save", { Name: "edit" });
  await me.sees("flags/edit", "h1");
  assert.equal(await client.api("kv/flags/edit?raw"), '\n{"a": 1}');
});

task("edit and download a binary value, which keeps its flags and TTL", async (me) => {
  await client.api("kv/blob?flags=7&ttl=1h", Buffer.from([0, 255]));
  await me.follow("blob", "Edit");
  await me.submit("Save", { Value: "/wAN" });
  await me.sees(/Flags\s+7\s+TTL\s+1h/);
  const [download] = await Promise.all([me.page.waitForEvent("download"), me.page.getByText("Download").click()]);
  assert.deepEqual([...readFileSync(await download.path())], [255, 0, 13]);
});

task("compare any two versions", async (me) => {
  for (const word of ["first", "second", "third"]) await client.api("kv/story", `same\n${word}`);
  await me.follow("story", "History");
  await me.field("From version").selectOption({ index: 2 });
  await me.click("Compare");
  assert.deepEqual(await me.page.locator("del, ins").allInnerTexts(), ["first", "third"]);
});

task("delete a key and restore it", async (me) => {
  await me.follow("Keys", "release", "Delete");
  await me.submit("Delete");
  assert.equal(await client.api("kv/release"), null);
  await me.follow("Overview", "release");
  await me.sees(/deleted at.*Last value\s+on/s);
  await me.click("Restore");
  await me.submit("Roll back");
  assert.equal(await client.api("kv/release?raw"), "on");
});

task("delete a folder", async (me) => {
  for (const key of ["old/a", "old/b/c", "older"]) await client.api(`kv/${key}`, "1");
  await me.follow("Keys", "old/", "Delete folder");
  await me.sees("This deletes 2 keys.");
  await me.submit("Delete");
  assert.deepEqual(await client.api("kv/old?keys"), ["older"]);
});

task("find the holder of a lock, release it and lock it again", async (me) => {
  await me.click("Locks");
  await me.sees("nightly-backup on app-1");
  await me.click("locks/backup");
  await me.sees(/Locked by\s+nightly-backup on app-1/);
  await me.click("Release lock");
  await me.submit("Release lock");
  await me.click("Lock");
  await me.submit("Lock", { Session: "nobody" });
  await me.seesWrong("Session", "nobody");
  await me.submit("Lock", { Session: cluster.session });
  await me.click("nightly-backup");
  await me.seesRows("locks/backup");
  assert.equal(await client.api("kv/locks/backup?raw"), "app-1");
});

async function remove(me, list, name) {
  await me.click("Delete");
  await me.sees("This cannot be undone.");
  assert.match(JSON.stringify(await client.api(list)), new RegExp(name));
  await me.submit("Delete");
  assert.doesNotMatch(JSON.stringify(await client.api(list)), new RegExp(name));
}

task("create, renew and delete a session", async (me) => {
  await me.follow("Sessions", "New session");
  await me.submit("Save", { Name: "deploy", TTL: "soon" });
  await me.seesWrong("TTL", "soon");
  await me.submit("Save", { TTL: "10m" });
  await me.click("Renew");
  await me.sees("Done.");
  await remove(me, "session/list", "deploy");
});

task("create, run, change and delete a prepared query", async (me) => {
  await me.follow("Queries", "New query");
  await me.submit("Save", { Name: "nearest" });
  await me.seesWrong("Service", "");
  await me.submit("Save", { Service: "search" });
  await me.sees("3 instances", "#result");
  await me.click("Edit");
  await me.field("Only passing").check();
  await me.submit("Save");
  await me.sees("2 instances", "#result");
  await remove(me, "query", "nearest");
});

task("fire an event and read it", async (me) => {
  await me.follow("Events", "New event");
  await me.page.getByRole("checkbox").check();
  await me.submit("Fire", { Name: "purge", Payload: "/cart", Nodes: "(" });
  await me.seesWrong("Nodes", "(");
  await me.page.getByRole("checkbox").check();
  await me.submit("Fire", { Nodes: "app-.*" });
  await me.click("purge");
  await me.sees(/Payload\s+\/cart/);
});

task("create, change and delete a policy", async (me) => {
  await me.follow("ACLs", "Policies", "New policy");
  await me.submit("Save", { Name: "readers", Rules: 'key "a" { policy = "raed" }' });
  await me.seesWrong("Rules", 'key "a" { policy = "raed" }');
  await me.submit("Save", { Rules: 'key "a" { policy = "read" }' });
  await me.click("Edit");
  const stored = await client.api("acl/policy/name/readers");
  await client.api(`acl/policy/${stored.ID}`, { ...stored, Description: "theirs" });
  await me.submit("Save", { Description: "mine" });
  await me.sees(/Not saved.*theirs/s);
  await me.submit("Save");
  assert.equal((await client.api("acl/policy/name/readers")).Description, "mine");
  await remove(me, "acl/policies", "readers");
});

task("create, change and delete a role and a token", async (me) => {
  await me.follow("ACLs", "Roles", "New role");
  await me.field("global-management").check();
  await me.submit("Save", { Name: "on call" });
  await me.seesWrong("Name", "on call");
  await me.submit("Save", { Name: "on-call" });
  await me.click("global-management");
  await me.sees(/Roles\s+on-call/, "#used-by");
  await me.follow("ACLs", "New token");
  await me.field("on-call").check();
  await me.submit("Save", { Description: "Robin", "Expires after": "1h" });
  const secret = await me.page.innerText("#secret code");
  await me.follow("Continue", "Edit");
  await me.submit("Save", { "Service identities": "web, search" });
  assert.equal((await client.api(`acl/token/self?token=${secret}`)).ServiceIdentities.length, 2);
  await remove(me, "acl/tokens", "Robin");
  await me.follow("Roles", "on-call");
  await remove(me, "acl/roles", "on-call");
});

task("be asked before typed text is lost, and only then", async (me) => {
  let questions = 0;
  me.page.on("dialog", (dialog) => (questions++, dialog.dismiss()));
  await me.follow("Keys", "New key", "Cancel", "New key");
  await me.field("Value").fill("{ typed");
  await me.submit("Save", { Name: "draft" });
  assert.equal(questions, 0);
  await me.field("Value").click();
  await me.page.getByRole("link", { name: "Overview" }).click({ noWaitAfter: true });
  await eventually("it asks", async () => questions === 1);
  await me.seesWrong("Value", "{ typed");
});

task("save what was typed after the login has ended", async (me) => {
  await me.follow("Keys", "New key");
  await me.field("Value").fill("typed");
  await me.field("Name").fill("late");
  const other = await me.newTab();
  await other.open("@login");
  await other.click("Log out");
  await me.click("Save");
  await other.logIn(MANAGEMENT);
  await me.click("Save");
  assert.equal(await client.api("kv/late?raw"), "typed");
});

task("restore a deleted folder, and duplicate a token", async (me) => {
  await me.follow("Keys", "config/", "Delete folder");
  await me.submit("Delete");
  await me.follow("Deleted keys", "Restore");
  await me.sees("config/web/banner");
  await me.submit("Restore");
  assert.equal(await client.api("kv/config/web/banner?raw"), "on");
  await me.open(`dc1/acls/tokens/${(await client.api("acl/token/self")).AccessorID}`);
  await me.sees("yours", "#heading");
  await me.click("Duplicate");
  await me.submit("Duplicate", { Description: "twin" });
  assert.equal((await client.api(`acl/token/self?token=${await me.page.innerText("#secret code")}`)).Description, "twin");
});

task("go back to an editor without overwriting a newer version", async (me) => {
  await client.api("kv/shared", "first");
  await me.follow("Keys", "shared", "Edit");
  await me.field("Value").fill("mine");
  await me.click("Overview");
  await client.api("kv/shared", "theirs");
  await me.page.goBack();
  await me.isLive();
  await me.submit("Save");
  assert.equal(await client.api("kv/shared?raw"), "theirs");
});

task("reload a new token's page without creating another", async (me) => {
  await me.follow("ACLs", "New token");
  await me.submit("Save", { Description: "once" });
  await me.page.reload();
  assert.equal((await client.api("acl/tokens")).filter((token) => token.Description === "once").length, 1);
});

task("tell a lost permission from a deletion", async (me) => {
  const services = 'service_prefix "" { policy = "read" }';
  const policy = await client.api("acl/policy", { Name: "shrinking", Rules: `${services} node_prefix "" { policy = "read" }` });
  await me.logIn((await client.api("acl/token", { Policies: [{ ID: policy.ID }] })).SecretID);
  await me.follow("Services", "web");
  await me.isLive();
  await client.api(`acl/policy/${policy.ID}`, { Name: "shrinking", Rules: services });
  await me.sees("lacks node:read", "#page:not(.stale)");
});

task("mistype a folder, and see it vanish", async (me) => {
  await client.api("kv/brief/only", "1");
  await me.open("dc1/kv/bref/", 404);
  await me.click("brief");
  await me.isLive();
  await client.transact([{ KV: { Verb: "delete", Key: "brief/only" } }]);
  await me.sees(/gone at \d\d:\d\d/);
  await me.sees("only", "#page.stale");
});

task("mistype a session's check", async (me) => {
  await me.follow("Sessions", "New session");
  await me.page.getByText("More options").click();
  await me.submit("Save", { "Service checks": "nope" });
  await me.seesWrong("Service checks", "nope");
});

task("create, change and delete an auth method with a binding rule", async (me) => {
  const key = generateKeyPairSync("ec", { namedCurve: "P-256" }).publicKey.export({ type: "spki", format: "pem" });
  await me.follow("ACLs", "Auth methods", "New auth method");
  await me.submit("Save", { Name: "builds", Configuration: "{}" });
  await me.seesWrong("Configuration", "{}");
  await me.submit("Save", { Configuration: JSON.stringify({ JWTValidationPubKeys: [key], JWTSupportedAlgs: ["ES256"] }) });
  await me.follow("ACLs", "Binding rules", "New binding rule");
  await me.submit("Save", { Description: "deployers", "Auth method": "builds", "Bind name": "web" });
  await remove(me, "acl/binding-rules", "deployers");
  await me.follow("Auth methods", "builds", "Edit");
  await me.submit("Save", { "Token lifetime": "1h" });
  await me.sees(/Saved.*1h0m0s.*BEGIN PUBLIC KEY/s);
  await remove(me, "acl/auth-methods", "builds");
});

task("follow links made for Consul", async (me) => {
  for (const [path, title] of Object.entries({
    "services/web": "web", "services/web/instances": "web", "services/web/instances/s1/web-2/health-checks": "web-2",
    "nodes/s1/health-checks": "s1", "kv/config/web/banner/edit": "config/web/banner", "kv/config": "config/",
    "overview/server-status": "Servers", "acls/policies/00000000-0000-0000-0000-000000000001": "global-management",
  })) {
    await me.open(`dc1/${path}`);
    assert.equal(await me.page.innerText("h1"), title);
  }
});

task("mistype a path", async (me) => {
  for (const [path, offer] of Object.entries({
    "dc1/servces/web": "dc1/services/web", "dcl/nodes": "dc1/nodes", services: "dc1/services", "dc1/keys": "dc1/kv", "dc1/acls/tokns": "dc1/acls/tokens",
    "dc1/intentions": "dc1/overview", "dc1/services/chekout": "checkout", "dc1/nodes/ap-1": "app-1", "dc1/kv/config/web/baner": "banner",
  })) {
    await me.open(path, 404);
    await me.click(offer);
  }
  await me.open("dc1/services?from=-1", 400);
  await me.sees("must be a number of entries");
});

task("read, search and save without JavaScript", async (me) => {
  await me.click("Services");
  await me.search("pci\n");
  await me.seesRows("payments");
  await me.follow("payments", "payments-1");
  await me.sees(/since .* UTC: certificate/);
  await me.follow("Keys", "New key");
  await me.submit("Save", { Name: "plain", Value: "1" });
  assert.equal(await client.api("kv/plain?raw"), "1");
}, { javaScriptEnabled: false });

task("reach a service by keyboard alone", async (me) => {
  const enter = async (text) => {
    await eventually(`Tab reaches ${text}`, async () => {
      await me.page.keyboard.press("Tab");
      return text === (await me.page.evaluate(() => document.activeElement.textContent));
    });
    await Promise.all([me.page.waitForEvent("load"), me.page.keyboard.press("Enter")]);
  };
  await enter("Services");
  await me.page.keyboard.type("/post");
  await me.seesRows("postgres");
  await enter("postgres");
  await me.seesRows("postgres-1");
});

task("work behind a reverse proxy, under another path", async (me, t) => {
  const agent = await cluster.join("front", "-ui-content-path=/admin/muster");
  await eventually("it has joined", () => agent.api("catalog/nodes"));
  const proxy = createServer((incoming, outgoing) => {
    if (!incoming.url.startsWith("/tools/")) return outgoing.writeHead(404).end();
    const headers = { ...incoming.headers, host: "upstream", "x-forwarded-host": incoming.headers.host };
    const upstream = request(agent.url + incoming.url.slice("/tools".length), { method: incoming.method, headers });
    upstream.on("response", (response) => response.pipe(outgoing.writeHead(response.statusCode, response.headers)));
    incoming.pipe(upstream).on("error", () => outgoing.destroy());
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close().closeAllConnections());
  await me.page.goto(`http://proxy.test:${proxy.address().port}/tools/`);
  await me.follow("Keys", "Log in");
  await me.submit("Log in", { Token: MANAGEMENT });
  await me.click("New key");
  await me.submit("Save", { Name: "proxied", Value: "before" });
  await client.api("kv/proxied", "after");
  await me.sees("after", "#value");
  assert.match(me.page.url(), /\/tools\/admin\/muster\/dc1\/kv\/proxied$/);
});

task("open a -dev agent, which applies the API's restrictions", async (me) => {
  const agent = await cluster.add("dev", "-dev", '-hcl=http_config { block_endpoints = ["/v1/kv/vault"] allow_write_http_from = ["192.0.2.0/24"] }');
  me.root = `${agent.url}/ui`;
  await me.open("");
  await me.sees("1 of 1 server, dev leader");
  await me.open("/dc1/kv/vault/key", 403);
  await me.follow("Keys", "New key");
  await me.submit("Save", { Name: "a" });
  await me.sees("Access is restricted");
  assert.equal(await (await fetch(agent.url)).text(), "Consul Agent");
  assert.equal((await fetch(`${(await cluster.add("plain")).url}/ui/`)).status, 404);
});

task("learn why a cluster has not formed", async (me) => {
  me.root = `${(await cluster.add("lonely", "-server", "-bootstrap-expect=3", "-ui")).url}/ui/`;
  await me.open("");
  await me.sees("bootstrap_expect is 3");
  assert.doesNotMatch(await me.page.innerText("main"), /0 services|Every check/);
});

task("switch to another datacenter", async (me) => {
  const far = await cluster.federate("dc2");
  await eventually("dc2 is reachable", () => client.api("kv/far?dc=dc2", "away"));
  await me.click("Keys");
  await me.page.getByText("Datacenter").click();
  await me.follow("dc2", "far", "Edit");
  await me.submit("Save", { Value: "near" });
  assert.deepEqual([await far.api("kv/far?raw"), await client.api("kv/far")], ["near", null]);
  await me.click("Overview");
  await me.sees("1 of 1 server, dc2-s1 leader");
  await me.sees("Every check passes");
});

task("remove a dead server", async (me) => {
  const leader = await cluster.leader();
  const dead = servers.find((server) => server !== leader);
  await dead.kill();
  await me.click("Servers");
  await me.click("Remove", me.row(leader.name));
  await me.sees("2 voters, a quorum of 2, 1 responding. That is too few");
  await eventually("gossip knows", async () => (await leader.api("agent/members")).some((one) => one.Name === dead.name && one.Status === 4));
  await me.click("Cancel");
  await me.click("Remove", me.row(dead.name));
  await me.sees("2 voters, a quorum of 2, 2 responding. One more failure stops all writes.");
  await me.submit("Remove peer");
  assert.equal((await client.api("status/peers")).length, 2);
});

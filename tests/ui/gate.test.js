// The tasks that every change must leave working. They have no time limits, so that a loaded host passes.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { Cluster, MANAGEMENT } from "./cluster.js";
import { tasksOn } from "./person.js";

const cluster = await (await new Cluster("-hcl=performance { raft_multiplier = 10 }").form()).populate();
const [task, { client }] = [tasksOn(cluster), cluster];

task("see that the cluster has formed, and what is wrong", async (me) => {
  await me.sees(/3 of 3 servers, s\d leader since .*\d\d:\d\d.*, 6 services, 1 without a passing instance\./);
  await me.sees(/payments.*since.*card gateway.*checkout.*pool exhausted.*search/s, "#what-is-wrong");
  await me.sees(/payments-1: Readiness, was passing/, "#recent-changes");
});

task("find out why an instance is hidden in three clicks", async (me) => {
  await me.follow("Services", "checkout", "checkout-2");
  await me.sees(/Hidden from DNS.*since.*pool exhausted/s, "#verdict");
  await me.sees("checkout-2 is hidden", "#explanation");
  await me.sees(/passing.*warning.*critical/s, "[id*=checkout-2] .timeline");
});

task("roll a key back in four clicks", async (me) => {
  for (const value of ["good", "bad"]) await client.api("kv/config/web/banner", value);
  await me.follow("config/web/banner", "History", "Roll back");
  await me.sees("bad", "del");
  await me.submit("Roll back");
  assert.deepEqual([await client.api("kv/config/web/banner?raw"), me.clicks], ["good", 4]);
});

task("keep typing while somebody else saves, and compare both versions", async (me) => {
  await me.follow("Keys", "release", "Edit");
  await me.field("Value").fill("mine");
  await client.api("kv/release", "theirs");
  await me.sees("The key has changed since you began.");
  await me.page.keyboard.type(" too");
  await me.submit("Save");
  await me.sees(/Their version.*theirs.*mine too/s, "#conflict");
  assert.equal(await client.api("kv/release?raw"), "theirs");
  await me.submit("Save");
  assert.equal(await client.api("kv/release?raw"), "mine too");
});

task("read names, tags, keys and output full of markup as text", async (me) => {
  const odd = `<script>alert(1)</script>"'><img src=x>&amp;?#%\u202egnp\u200f`;
  const shown = odd.replace("\u202e", "\\u202e").replace("\u200f", "\\u200f");
  const isText = async () => {
    await me.sees(shown);
    assert.equal(await me.page.locator("main script, main img").count(), 0);
    assert.doesNotMatch((await me.page.innerText("body")) + (await me.page.title()), /[\u202e\u200f]/);
  };
  await me.isLive();
  const [Service, Check] = [{ Service: odd, Tags: [odd], Meta: { note: odd } }, { Name: odd, ServiceID: odd, Output: odd, Notes: odd }];
  await client.api("catalog/register", { Node: "<b>'x", Address: "192.0.2.1", Service, Check });
  await client.transact([{ KV: { Verb: "set", Key: `..//${odd}`, Value: Buffer.from(odd).toString("base64") } }]);
  await isText();
  for (const name of ["Services", shown, "<b>'x", shown, "Overview", `..//${shown}`, "Edit"]) {
    await me.click(name);
    await isText();
  }
  assert.equal(await me.field("Value").inputValue(), odd);
  await me.submit("Save", { Value: `</textarea>${odd}` });
  await me.sees(`</textarea>${shown}`, "#value");
});

task("learn which permission is missing", async (me) => {
  const token = await client.tokenWith("web-team", 'service "web" { policy = "read" } node_prefix "" { policy = "read" }');
  await me.logIn(token.SecretID);
  assert.doesNotMatch(await me.page.content(), /payments|banner/);
  await me.click("Services");
  await me.seesRows("web");
  await me.click("Keys");
  await me.sees(/No keys are visible with this token.*lacks key:read/s);
  await me.click("New key");
  await me.submit("Save", { Name: "denied", Value: "1" });
  await me.sees("lacks permission 'key:write'");
  assert.equal(await client.api("kv/denied"), null);
  await me.open("dc1/kv/release", 403);
  await me.open("dc1/services/web");
  await me.isLive();
  await client.api(`acl/token/${token.AccessorID}`, "", "DELETE");
  await me.sees("The token was deleted or has expired.");
  assert.doesNotMatch(await me.page.innerText("main"), /web-1/);
});

task("log in and out without exposing the token", async (me) => {
  const [{ name, value, httpOnly, sameSite, path }] = await me.page.context().cookies();
  assert.deepEqual([httpOnly, sameSite, path, value.includes(MANAGEMENT)], [true, "Strict", "/ui", false]);
  const send = (url, headers, body) => fetch(url, { method: body ? "POST" : "GET", body, headers: { cookie: `${name}=${value}`, ...headers } });
  const page = await send(`${me.root}dc1/acls/tokens/${(await client.api("acl/token/self")).AccessorID}?do=edit`);
  assert.match(page.headers.get("content-security-policy"), /^default-src 'self';.*frame-ancestors 'none'/);
  assert.deepEqual([page.status, (await page.text()).includes(MANAGEMENT)], [200, false]);
  assert.equal((await send(`${client.url}/v1/kv/release`)).status, 403);
  for (const headers of [{}, { origin: `http://${client.address}:81` }, { "sec-fetch-site": "same-site" }]) {
    assert.equal((await send(`${me.root}dc1/kv/create`, headers, "name=forged&value=1")).status, 403);
  }
  assert.equal(await client.api("kv/forged"), null);
  await me.follow("Your token", "Log out", "Log in");
  assert.equal((await send(`${me.root}dc1/kv/release`)).status, 403);
  await me.submit("Log in", { Token: "wrong" });
  await me.seesWrong("Token", "");
});

task("refuse a page whose own name has come to mean the agent", async (me, t) => {
  // To a browser, this relay is the rebound address: first the attacker's server, and then the agent.
  let isRebound = false;
  const relay = createServer((incoming, outgoing) => {
    if (!isRebound) return outgoing.end("<title>attacker</title>");
    const upstream = request(client.url + incoming.url, { method: incoming.method, headers: incoming.headers });
    upstream.on("response", (response) => response.pipe(outgoing.writeHead(response.statusCode, response.headers)));
    incoming.pipe(upstream);
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  t.after(() => relay.close().closeAllConnections());

  const context = await me.page.context().browser().newContext();
  t.after(() => context.close());
  const page = await context.newPage();
  await page.goto(`http://rebound.example.com:${relay.address().port}/`);
  isRebound = true;

  const answers = await page.evaluate(() => {
    const disguised = { referrerPolicy: "no-referrer", headers: { "User-Agent": "curl/8", "Sec-Fetch-Site": "none" } };
    const asked = [fetch("/v1/status/leader", disguised), fetch("/v1/kv/rebound", { method: "PUT" })];
    return Promise.all(asked.map(async (it) => (await it).text()));
  });
  await page.goto(`http://rebound.example.com:${relay.address().port}/ui/`);
  for (const text of [...answers, await page.innerText("body")]) assert.match(text, /http_config\.allowed_hosts/);
});

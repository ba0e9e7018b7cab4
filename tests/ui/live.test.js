// Open pages while the cluster changes or fails. The time limits need an idle host.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster, MANAGEMENT, eventually } from "./cluster.js";
import { tasksOn } from "./person.js";

const cluster = await (await new Cluster().form()).populate();
const [task, { client, servers }] = [tasksOn(cluster), cluster];

async function within(t, limit, work) {
  const began = Date.now();
  await work;
  const took = Date.now() - began;
  t.diagnostic(`${took} ms of ${limit}`);
  assert.ok(took <= limit, `took ${took} ms`);
}

// To its peers, a stopped process looks like a partition: connections stay open, and nothing arrives.
function silence(t, agents) {
  const heal = () => agents.forEach((agent) => agent.child.kill("SIGCONT"));
  agents.forEach((agent) => agent.child.kill("SIGSTOP"));
  t.after(heal);
  return heal;
}

task("see a change without losing scroll position, focus or typed text", async (me, t) => {
  await client.transact(Array.from({ length: 40 }, (_, at) => ({ KV: { Verb: "set", Key: `many/k${at}` } })));
  await me.follow("Keys", "many/");
  await me.search("k");
  await me.page.waitForURL(/filter=k/);
  await me.page.getByRole("link", { name: "k30" }).focus();
  const state = () => me.page.evaluate(() => [scrollY > 0, document.activeElement.getBoundingClientRect().y, document.activeElement.href]);
  const before = await state();
  for (const name of ["k-above", "kz-below", "kzz"]) {
    await client.api(`kv/many/${name}`, "1");
    await within(t, 500, me.sees(name));
  }
  assert.deepEqual(await state(), [true, ...before.slice(1)]);
  assert.equal(await me.page.getByRole("searchbox").inputValue(), "k");
});

task("watch a check fail, and its instance vanish", async (me, t) => {
  await me.follow("Services", "postgres", "postgres-1");
  await me.isLive();
  await client.report("postgres-1", "critical", "disk full");
  await within(t, 500, me.sees("disk full", "#verdict"));
  await client.api("agent/service/deregister/postgres-1", "");
  await me.sees(/gone at \d\d:\d\d/);
  await me.sees("disk full", "#page.stale");
  await client.register("postgres", "postgres-1", 5432);
  await me.sees("No check hides it", "#page:not(.stale)");
});

task("keep ten tabs live", async (me) => {
  const tabs = [];
  for (let at = 0; at < 10; at++) {
    await client.api(`kv/tab/${at}`, "old");
    tabs.push(await me.newTab());
    await tabs[at].open(`dc1/kv/tab/${at}`);
    await tabs[at].isLive();
  }
  for (const [at, tab] of tabs.entries()) {
    await client.api(`kv/tab/${at}`, "new");
    await tab.sees("new", "#value");
  }
});

// Without ACLs, because agents read now and then to confirm tokens.
task("leave nothing running after closing the page", async (me) => {
  const agent = await cluster.add("dev", "-dev");
  const load = async () => (await agent.api("explain/leader?quick")).Servers[0].Load;
  const work = async () => {
    const [before, after] = [await load(), await sleep(2000).then(load)];
    return after.Reads - before.Reads + after.BlockingQueries;
  };
  await me.page.goto(agent.url);
  await me.isLive();
  assert.ok((await work()) >= 4);
  await me.open("");
  await eventually("the agent is idle", async () => (await work()) === 0);
});

task("stay live in a browser without shared workers", async (me) => {
  await me.page.addInitScript("delete window.SharedWorker");
  await me.follow("Keys", "release");
  await client.api("kv/release", "again");
  await me.sees("again", "#value");
});

task("see the leader die", async (me, t) => {
  await me.isLive();
  const leader = await cluster.leader();
  await leader.kill();
  try {
    await within(t, 2000, me.sees(new RegExp(`2 of 3 servers, (?!${leader.name})s\\d leader`)));
    await me.sees(new RegExp(`${leader.name} .*unreachable`), "#what-is-wrong");
  } finally {
    await leader.start();
  }
  await me.sees("3 of 3 servers");
});

task("see the leader go silent", async (me, t) => {
  await me.isLive();
  const leader = await cluster.leader();
  silence(t, [leader]);
  await within(t, 2000, me.sees(new RegExp(`2 of 3 servers, (?!${leader.name})`)));
  await me.sees(/2 of 3 servers, s\d leader/, "#page:not(.stale)");
});

task("see the last known state without servers, also after a reload", async (me, t) => {
  await me.click("Services");
  await me.isLive();
  const heal = silence(t, servers);
  await within(t, 2000, me.sees(/No server has answered since \d\d:\d\d/));
  const since = await me.page.innerText("#notices b");
  await me.page.reload();
  await me.sees(since);
  await me.sees("checkout", "#page.stale");
  await me.audit();
  await me.open("dc1/sessions", 503);
  await me.sees("unknown, not empty");
  heal();
  await me.sees("nightly-backup", "#page:not(.stale)");
});

task("save on a leader that has lost its quorum", async (me, t) => {
  const leader = await cluster.leader();
  me.root = `${leader.url}/ui/`;
  await me.logIn(MANAGEMENT);
  const other = await me.newTab();
  await other.open("dc1/services");
  await other.isLive();
  await me.follow("Keys", "release", "Edit");
  await me.field("Value").fill("in doubt");
  // Just before the form leaves, so that the leader's lease still lets the write begin.
  const silenced = new Promise((resolve) =>
    me.page.route(/release\?do=edit/, (route) => {
      resolve(silence(t, servers.filter((server) => server !== leader)));
      route.continue();
    }),
  );
  await Promise.all([me.submit("Save"), silenced.then(() => within(t, 2000, other.sees("No leader has answered since")))]);
  await me.sees("The outcome of the save is unknown");
  assert.equal(await me.field("Value").inputValue(), "in doubt");
  (await silenced)();
  const stored = await eventually("there is a leader", () => client.api("kv/release?raw"));
  await me.sees(stored === "in doubt" ? "Looked up: your value was saved." : "Looked up: it has not taken effect");
});

task("lose the agent itself", async (me, t) => {
  await me.isLive();
  const heal = silence(t, [client]);
  await within(t, 2000, me.sees(/The agent has not answered since \d\d:\d\d/));
  await me.sees("payments", "#page.stale");
  heal();
  await me.sees("payments", "#page:not(.stale)");
});

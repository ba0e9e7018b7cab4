// Audits every screen in both themes and at both widths, and writes its pictures to target/ui/. With UPDATE_DOCS=1 it
// also writes those that the docs show.
import { Cluster } from "./cluster.js";
import { tasksOn } from "./person.js";

const cluster = await (await new Cluster().form()).populate();
const [task, { client }] = [tasksOn(cluster), cluster];
const IN_DOCS = { overview: "light", instance: "dark", history: "light" };

const token = await client.tokenWith("checkout", 'service "checkout" {\n  policy = "write"\n}\n\nnode_prefix "" {\n  policy = "read"\n}');
await client.api("query", { Name: "web-anywhere", Service: { Service: "web", Tags: ["public"], Failover: { Datacenters: ["dc2"] } } }, "POST");
await client.api("event/fire/deploy", "checkout 2.4.1");

const KEY = ["Keys", "config/", "checkout/", "limits"];
const SCREENS = {
  overview: [], services: ["Services"], service: ["checkout"], instance: ["checkout-2"], maintenance: ["checkout-2", "Start maintenance"],
  nodes: ["Nodes"], node: ["Nodes", "app-1"], servers: ["Servers"], doctor: ["Doctor"], remove: ["Servers", "Remove"],
  keys: ["Keys"], key: KEY, history: [...KEY, "History"], rollback: [...KEY, "History", "Roll back"],
  sessions: ["Sessions"], session: ["Sessions", "nightly-backup"], locks: ["Locks"], events: ["Events"],
  queries: ["Queries"], query: ["Queries", "web-anywhere"], tokens: ["ACLs"], policy: ["ACLs", "Policies", "checkout"], login: ["Your token"],
  unknown: (me) => me.open("dc1/servces", 404),
  async form(me) {
    await me.follow("ACLs", "New token");
    await me.submit("Save", { Description: "Deployments", "Expires after": "soon" });
  },
  async denied(me) {
    await me.logIn(token.SecretID);
    await me.click("Keys");
  },
  async conflict(me) {
    await me.follow(...KEY, "Edit");
    const value = await me.field("Value").inputValue();
    await client.api("kv/config/checkout/limits", value.replace("2s", "5s"));
    await me.submit("Save", { Value: value.replace("8", "16") });
  },
  async grid(me) {
    const names = Array.from({ length: 1200 }, (_, at) => `edge-${at}`);
    await client.transact(names.map((Node) => ({ Node: { Verb: "set", Node: { Node, Address: "192.0.2.1" } } })));
    const check = (Node, at) => ({ Check: { Verb: "set", Check: { Node, CheckID: "disk", Status: at % 3 ? "warning" : "critical" } } });
    await client.transact(names.filter((_, at) => at % 61 === 7).map(check));
    await me.follow("Nodes", "Grid", "A–Z");
  },
  async outage(me) {
    await me.click("Services");
    await Promise.all(cluster.servers.map((server) => server.kill()));
    await me.sees("No server has answered");
  },
};

for (const [name, way] of Object.entries(SCREENS)) {
  task(name, async (me) => {
    await (Array.isArray(way) ? me.follow(...way) : way(me));
    await me.sees(name === "outage" ? "not current" : "live", "#live");
    await me.page.mouse.move(0, 0);
    for (const colorScheme of ["light", "dark"]) {
      await me.page.emulateMedia({ colorScheme });
      for (const width of [360, 1600]) {
        await me.page.setViewportSize({ width, height: 800 });
        await me.page.screenshot({ path: `../../target/ui/${name}-${colorScheme}-${width}.png`, fullPage: true });
        await me.audit();
      }
      if (process.env.UPDATE_DOCS && IN_DOCS[name] === colorScheme) {
        await me.page.setViewportSize({ width: 1200, height: { overview: 900, instance: 940, history: 600 }[name] });
        await me.page.screenshot({ path: `../../docs/images/ui-${name}.png` });
      }
    }
  });
}

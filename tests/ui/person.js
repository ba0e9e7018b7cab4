// Somebody at a browser, who finds things by their labels. Every test also fails on a console error, a failed
// request or a violation that axe-core finds.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { MANAGEMENT, TIMEOUT, eventually } from "./cluster.js";

// `proxy.test` is not a secure context, unlike loopback addresses. No other name resolves.
const args = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP proxy.test 127.0.0.1, MAP rebound.example.com 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*"];
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
after(() => browser.close());

class Person {
  clicks = 0;

  constructor(page, root, faults) {
    Object.assign(this, { page, root, faults });
  }

  async newTab() {
    return new Person(await this.page.context().newPage(), this.root, this.faults);
  }

  async open(path, status = 200) {
    const response = await this.page.goto(this.root + path);
    assert.equal(response.status(), status, await response.text());
    if (status !== 200) this.faults.expected.add(`status of ${status} ${response.url()}`);
  }

  async logIn(token) {
    await this.open("@login");
    await this.submit("Log in", { Token: token });
    this.clicks = 0;
  }

  row(text) {
    return this.page.getByRole("row").filter({ hasText: text });
  }

  // Follows a link or sends a form.
  async click(name, within = this.page) {
    const target = within.getByRole("link", { name, exact: true }).or(within.getByRole("button", { name, exact: true }));
    await Promise.all([this.page.waitForEvent("load"), target.first().click()]);
    this.clicks++;
  }

  async follow(...names) {
    for (const name of names) await this.click(name);
  }

  field(label) {
    return this.page.getByLabel(label, { exact: true });
  }

  async submit(button, fields = {}) {
    for (const [label, text] of Object.entries(fields)) await this.field(label).fill(text);
    await this.click(button, this.page.locator("#form"));
  }

  async sees(text, selector = "main") {
    const [source, flags] = text instanceof RegExp ? [text.source, text.flags] : [text.replace(/\W/g, "\\$&")];
    const isShown = ([selector, source, flags]) => new RegExp(source, flags).test(document.querySelector(selector)?.innerText ?? "");
    await eventually(`${selector} shows ${text}`, () => this.page.evaluate(isShown, [selector, source, flags])).catch(async (error) => {
      assert.fail(`${error.message}. ${this.page.url()} shows:\n${await this.page.innerText("body")}`);
    });
  }

  async seesRows(...names) {
    const shown = () => this.page.locator("tbody td:first-child > a").allInnerTexts();
    await eventually("the rows match", async () => `${await shown()}` === `${names}`).catch(async () => assert.deepEqual(await shown(), names));
  }

  async seesWrong(label, typed) {
    assert.equal(await this.field(label).getAttribute("aria-invalid"), "true", await this.page.innerText("main"));
    assert.equal(await this.field(label).inputValue(), typed);
  }

  async search(text) {
    await this.page.getByRole("searchbox").clear();
    await this.page.getByRole("searchbox").pressSequentially(text);
  }

  isLive() {
    return this.sees(/^live$/, "#live");
  }

  async audit() {
    await this.page.evaluate(`window.axe || (() => { ${axe.source} })(); 0`);
    const violations = await this.page.evaluate(async () => (await axe.run({ resultTypes: ["violations"] })).violations);
    assert.deepEqual(violations.map(({ id, nodes }) => `${this.page.url()} ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), []);
    assert.ok(await this.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${this.page.url()} scrolls sideways`);
  }
}

// Returns a function like `test`, whose body gets a person who has logged in at the cluster's client agent.
export function tasksOn(cluster) {
  after(() => cluster.stop());
  return (name, body, options = {}) =>
    test(name, async (t) => {
      const context = await browser.newContext({ locale: "en-GB", timezoneId: "UTC", ...options });
      t.after(() => context.close());
      context.setDefaultTimeout(TIMEOUT);
      const faults = { seen: [], expected: new Set() };
      context.on("console", (line) => {
        if (line.type() === "error") faults.seen.push(`${line.text().match(/status of \d+/) ?? line.text()} ${line.location().url}`);
      });
      context.on("weberror", (error) => faults.seen.push(error.error().stack));
      // The browser itself aborts a request when it leaves a page or starts a download.
      context.on("requestfailed", (request) => request.failure().errorText === "net::ERR_ABORTED" || faults.seen.push(request.url()));
      await cluster.settle();
      const person = new Person(await context.newPage(), `${cluster.client.url}/ui/`, faults);
      await person.logIn(MANAGEMENT);
      await body(person, t);
      if (options.javaScriptEnabled !== false) await person.audit();
      assert.deepEqual(faults.seen.filter((fault) => !faults.expected.has(fault)), []);
    });
}

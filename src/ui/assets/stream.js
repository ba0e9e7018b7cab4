// A shared worker with one event stream for all tabs. Without shared workers, each visible tab runs its own.
"use strict";

const MAX_PAGES = 16;
// Reverse proxies refuse a request line above 8 kB.
const MAX_QUERY = 7000;
// Three heartbeats.
const SILENCE = 1500;
// A connection this silent is replaced.
const DEAD = 6000;
const RETRY = 1000;

// The page of each tab, the one that was shown last at the end.
const tabs = new Map();
let source, reconnect, watchdog, heard, isLost;

function tellAll(message) {
  for (const tab of tabs.keys()) tab.postMessage(message);
}

function connectIn(delay) {
  clearTimeout(reconnect);
  reconnect = setTimeout(connect, delay);
}

function expectHeartbeat() {
  heard = Date.now();
  clearTimeout(watchdog);
  watchdog = setTimeout(() => {
    isLost = true;
    tellAll({ lostSince: heard });
  }, SILENCE);
}

function connect() {
  source?.close();
  const query = new URLSearchParams();
  for (const [tab, page] of [...tabs].reverse()) {
    const pages = query.getAll("page");
    if (pages.includes(page)) continue;
    if (!pages.length || (pages.length < MAX_PAGES && `${query}${encodeURIComponent(page)}`.length < MAX_QUERY)) {
      query.append("page", page);
    } else {
      tabs.delete(tab);
      tab.postMessage({ isPaused: true });
    }
  }
  if (!tabs.size) return;
  source = new EventSource(`@live?${query}`);
  connectIn(DEAD);
  source.onerror = () => {
    source.close();
    connectIn(isLost ? RETRY : RETRY / 4);
  };
  source.onmessage = (event) => {
    expectHeartbeat();
    connectIn(DEAD);
    // After a loss, only a new stream sends every page again.
    if (isLost) connect();
    isLost = false;
    const [page, html] = JSON.parse(event.data);
    for (const [tab, shown] of tabs) if (shown === page) tab.postMessage({ page, html });
  };
}

function serve(tab) {
  tab.onmessage = ({ data: page }) => {
    if (!tabs.size) isLost = false;
    if (!isLost) expectHeartbeat();
    tabs.delete(tab);
    if (page) tabs.set(tab, page);
    source?.close();
    connectIn(20);
  };
}

if ("onconnect" in self) self.onconnect = (event) => serve(event.ports[0]);
else serve(self);

"use strict";
const element = (id) => document.getElementById(id);
const run = JSON.parse(element("run").textContent);
const SHADES = {
  answered: ["#8fcf9b", "answered"], unjudged: ["#9fd8d8", "answered, not checked for linearizability"], outdated: ["#b08fd8", "out of date"],
  failed: ["#b4b9c1", "had no effect"], unknown: ["#f2d16b", "outcome unknown"], undecided: ["#d8c7a0", "undecided"],
  follower: ["#e9ecf1", "follower"], candidate: ["#f0b6dc", "candidate"], leader: ["#7fb0ea", "leader"],
  session: ["#dfe7c6", "session"], held: ["#c9a7eb", "lock held"], healthy: ["#8fcf9b", "healthy"], critical: ["#f19a9a", "critical"],
  paused: ["#7d8794", "paused"], down: ["#262c35", "down"], fault: ["#f6cdb9", "fault"],
  involved: ["#ff9f43", "in the counterexample"], violation: ["#ef5350", "has no place"],
};
for (const [shade, meaning] of Object.entries(run.legend)) SHADES[shade][1] = meaning;
const INK = "#1c2430", FONT = "12px system-ui, sans-serif", SMALL = "10px system-ui, sans-serif";
// The heights of a lane without its faults and of a row of faults, and the width of a bar that has no end.
const LANE = 28, ROW = 16, STUB = 10, MAX_ROWS = 12;
const isMarked = (shade) => shade === "violation" || shade === "involved";
const isHalt = (shade) => shade === "down" || shade === "paused";
const ruler = document.createElement("canvas").getContext("2d");
function textWidth(text, font = FONT) {
  ruler.font = font;
  return ruler.measureText(text).width;
}
// Faults that strike no lane in particular get the last number, and the first place.
const order = run.lanes.map((_, lane) => lane);
if (run.faults.length) order.unshift(run.lanes.push(["cluster", ""]) - 1);
const faults = run.bars.filter((bar) => bar[3] === "fault").reverse().map(([lane, begin, end, , text]) => [lane, begin, end, text])
  .concat(run.faults.map((fault) => [run.lanes.length - 1, ...fault])).sort((a, b) => a[1] - b[1]);
const layer = ([, , , shade]) => isMarked(shade) ? 2 : isHalt(shade) ? 1 : 0;
const bars = run.bars.filter((bar) => bar[3] !== "fault").sort((a, b) => layer(a) - layer(b));
const hasRoles = new Set(bars.filter((bar) => ["follower", "candidate", "leader"].includes(bar[3])).map((bar) => bar[0]));
const LEFT = Math.min(280, 16 + Math.max(60, ...run.lanes.flatMap(([name, caption]) => [textWidth(name), textWidth(caption, SMALL)])));
const whole = [-run.end / 100 - 1, run.end * 1.01 + 1];
let [from, to] = whole;
// What is on the screen, for the pointer: left, top, right, bottom, and a function that tells of it.
let drawn = [];
// The top of each lane.
let tops = [];

const width = () => element("lanes").clientWidth;
const x = (at) => Math.max(LEFT - 5, Math.min(width() + 5, exactX(at)));
const exactX = (at) => LEFT + (at - from) / (to - from) * (width() - LEFT);
const timeAt = (pixel) => from + (pixel - LEFT) / (width() - LEFT) * (to - from);

function moment(at, precision = 1000) {
  if (run.unit !== "ns") return `${run.unit} ${Math.round(run.first + at)}`;
  const digits = Math.max(0, Math.min(9, 9 - Math.floor(Math.log10(precision))));
  return `${((run.first + at) / 1e9).toFixed(digits)} s`;
}

function pen(id, height) {
  const canvas = element(id), scale = Math.min(devicePixelRatio, 2);
  canvas.style.height = `${height}px`;
  canvas.width = width() * scale;
  canvas.height = height * scale;
  const g = canvas.getContext("2d");
  g.scale(scale, scale);
  g.font = FONT;
  g.textBaseline = "middle";
  return g;
}

function box(g, colour, left, top, wide, high, text = "", ink = INK) {
  g.fillStyle = colour;
  g.fillRect(left, top, wide, high);
  if (!text || wide < 24) return;
  g.save();
  g.beginPath();
  g.rect(left, top, wide - 3, high);
  g.clip();
  g.fillStyle = ink;
  g.fillText(text, Math.max(left, LEFT) + 4, top + high / 2);
  g.restore();
}

function drawAxis(axis, g, height) {
  const rough = (to - from) / Math.max(2, width() / 150), power = 10 ** Math.floor(Math.log10(rough));
  const step = Math.max(1, [1, 2, 5, 10].find((n) => n * power >= rough) * power);
  for (let at = Math.ceil((from + run.first % step) / step) * step - run.first % step; at <= to; at += step) {
    box(g, "#e3e6ea", x(at), 0, 1, height);
    box(axis, "#4a5563", x(at), 2, 1, 16);
    if (x(at) + 4 + textWidth(moment(at, step)) <= width()) axis.fillText(moment(at, step), x(at) + 4, 10);
  }
}

// Gives each visible fault the first row of its lane in which neither its bar nor its label meets another.
function placeFaults() {
  const rows = run.lanes.map(() => []), placed = [];
  for (const [lane, begin, end, text] of faults) {
    if (begin > to || (end ?? Infinity) < from) continue;
    const left = Math.max(LEFT, x(begin)), right = Math.max(left + 3, x(end ?? Infinity)), wide = textWidth(text) + 8;
    const label = Math.max(LEFT, Math.min(left, width() - wide));
    let row = rows[lane].findIndex((taken) => taken <= label);
    if (row < 0) row = Math.min(rows[lane].length, MAX_ROWS);
    // The row after the last takes all others, without labels.
    rows[lane][row] = row === MAX_ROWS ? Infinity : Math.max(right, label + wide) + 2;
    placed.push({ lane, row, left, right, label, wide, begin, end, text });
  }
  return [placed, rows.map((row) => row.length)];
}

const faultTop = (lane, row) => tops[lane] + (lane === order[0] && run.faults.length ? 3 : LANE) + row * ROW;

function drawFaults(g, placed) {
  for (const { lane, row, left, right, label, wide, begin, end, text } of placed) {
    const top = faultTop(lane, row);
    box(g, SHADES.fault[0], left, top, right - left, ROW - 2);
    box(g, "#b5532a", x(begin), top, 1, ROW - 2);
    g.fillStyle = INK;
    if (row < MAX_ROWS) g.fillText(text, label + 4, top + ROW / 2 - 1);
    const tell = () => `fault: ${text}\n${moment(begin)} to ${end === null ? "the end" : moment(end)}`;
    drawn.push([label, top, Math.max(right, row < MAX_ROWS ? label + wide : 0), top + ROW - 2, tell]);
  }
}

// A request in the lane of the node that received it. Without roles there is room for a strip of each outcome.
function drawReceived(g, lane, shade, left, wide) {
  const strip = { unknown: 2, failed: 2, outdated: 1, unjudged: 1 }[shade] ?? 0;
  if (hasRoles.has(lane)) box(g, SHADES[shade][0], left, tops[lane] + LANE - 6, wide, 4);
  else box(g, SHADES[shade][0], left, tops[lane] + 3 + strip * 7, wide, 6);
}

function drawBars(g) {
  for (const [lane, begin, end, shade, text, asked] of bars) {
    // An operation without an end stays open for ever. Only in the counterexample is that worth the room.
    const isOpen = end === null && (isMarked(shade) || isHalt(shade));
    const left = x(begin), right = end !== null ? x(end) : isOpen ? width() : left + STUB;
    if (right < LEFT || left > width() || (end === null && !isOpen && begin < from)) continue;
    const wide = Math.max(isMarked(shade) ? 4 : 1, right - left), [colour, meaning] = SHADES[shade];
    if (asked !== null) drawReceived(g, asked, shade, left, wide);
    if (lane === null) continue;
    const top = tops[lane] + 3, high = LANE - (isHalt(shade) ? 5 : 10), isGroup = text.endsWith(", drawn as one");
    box(g, colour, left, top, wide > 6 && !isGroup ? wide - 1 : wide, high, isGroup ? "" : text, isHalt(shade) ? "#fff" : INK);
    if (isMarked(shade)) {
      g.strokeStyle = shade === "violation" ? "#8e1c1c" : "#b8620c";
      g.lineWidth = 2;
      g.strokeRect(left - 1, top - 1, wide + 1, high + 2);
    }
    const at = asked === null ? "" : ` at ${run.lanes[asked][0]}`;
    const until = end !== null ? moment(end) : isHalt(shade) ? "the end" : "no answer";
    drawn.push([left - 1, top, left + wide + 1, top + high, () => `${text}\n${run.lanes[lane][0]}${at}, ${meaning}\n${moment(begin)} to ${until}`]);
  }
}

function drawMessages(g) {
  if (!element("messages").checked) return "";
  const seen = run.messages.filter(([, sent, , arrived]) => sent <= to && (arrived ?? sent) >= from);
  // Thousands would only be a grey wall.
  if (seen.length > 1500) return " Zoom in to see messages.";
  g.lineWidth = 1;
  for (const [sender, sent, receiver, arrived, text] of seen) {
    const [x0, y0, goal] = [exactX(sent), tops[sender] + LANE / 2, tops[receiver] + LANE / 2];
    const [x1, y1] = arrived === null ? [x0 + 4, (y0 + goal) / 2] : [exactX(arrived), goal];
    g.strokeStyle = g.fillStyle = arrived === null ? "#c62828" : "rgba(40, 55, 80, .55)";
    g.beginPath();
    g.moveTo(x0, y0);
    g.lineTo(x1, y1);
    g.stroke();
    g.fillRect(x1 - 2, y1 - 2, 4, 4);
    const tell = () => `${text}\n${run.lanes[sender][0]} to ${run.lanes[receiver][0]}\n${moment(sent)} to ${arrived === null ? "lost" : moment(arrived)}`;
    drawn.push([x1 - 4, y1 - 4, x1 + 4, y1 + 4, tell]);
  }
  return "";
}

function draw() {
  const [placed, rows] = placeFaults(), bottoms = [];
  let height = 0;
  for (const lane of order) {
    tops[lane] = height;
    bottoms[lane] = height = Math.max(height + LANE, faultTop(lane, rows[lane]) + (rows[lane] ? 2 : 0));
  }
  const g = pen("lanes", height), axis = pen("axis", 18);
  drawn = [];
  drawAxis(axis, g, height);
  drawBars(g);
  const hint = drawMessages(g);
  drawFaults(g, placed);
  if (run.violation) box(g, "rgba(198, 40, 40, .6)", x(run.violation[1]), 0, 1, height);
  box(g, "#fff", 0, 0, LEFT, height);
  box(axis, "#fff", 0, 0, LEFT, 18);
  run.lanes.forEach(([name, caption], lane) => {
    box(g, "#dde1e6", 0, bottoms[lane] - 1, width(), 1);
    [g.font, g.fillStyle] = [FONT, INK];
    g.fillText(name, 0, tops[lane] + (caption ? 8 : LANE / 2), LEFT - 8);
    [g.font, g.fillStyle] = [SMALL, "#5d6875"];
    g.fillText(caption, 0, tops[lane] + 21, LEFT - 8);
  });
  element("range").textContent = `Showing ${moment(Math.max(from, 0), 1e6)} to ${moment(Math.min(to, run.end), 1e6)}.${hint}`;
}

function show(begin, end) {
  const span = Math.min(whole[1] - whole[0], Math.max(run.unit === "ns" ? 20 : 4, end - begin));
  from = Math.max(whole[0], Math.min(begin, whole[1] - span));
  to = from + span;
  draw();
}

function zoom(factor, around = (from + to) / 2) {
  show(around - (around - from) * factor, around + (to - around) * factor);
}

function jump() {
  const [begin, end] = run.violation, margin = end > begin ? (end - begin) / 2 : Math.min(run.end / 20, 25e7);
  element("messages").checked = true;
  show(begin - margin, end + margin);
  const culprit = run.bars.find((bar) => bar[3] === "violation");
  const top = element("lanes").getBoundingClientRect().top + (culprit ? tops[culprit[0]] : 0);
  if (top < 150 || top > innerHeight - LANE) scrollBy(0, top - innerHeight * .6);
}

function point(event) {
  if (event.buttons === 1) show(timeAt(LEFT - event.movementX), timeAt(width() - event.movementX));
  const { offsetX: px, offsetY: py } = event, tip = element("tip");
  const hit = px >= LEFT && drawn.findLast(([left, top, right, bottom]) => px >= left && px <= right && py >= top && py <= bottom);
  tip.hidden = !hit;
  if (!hit) return;
  tip.textContent = hit[4]();
  tip.style.left = `${Math.max(0, Math.min(event.clientX + 12, innerWidth - tip.offsetWidth - 20))}px`;
  tip.style.top = `${Math.min(event.clientY + 14, innerHeight - tip.offsetHeight)}px`;
}

document.title = element("title").textContent = run.title;
element("verdict").textContent = run.text;
const sent = run.messages.map((message) => message[1]).sort((a, b) => a - b);
element("note").textContent = [
  "The wheel zooms, dragging moves, and pointing shows details. A node's lane also shows the requests that it received.",
  run.summed && `To keep this page small, ${run.summed} operations are drawn in groups.`,
  !run.hasAllMessages && sent.length && `Messages are kept from ${moment(sent[0], 1e8)} to ${moment(sent.at(-1), 1e8)}.`,
  run.faultsLeftOut && `Only the first ${run.faults.length} faults of the cluster are drawn.`,
  run.linesLeftOut && `The log leaves out ${run.linesLeftOut} lines.`,
].filter(Boolean).join(" ");
element("log").hidden = !run.log.length;
for (const [at, text] of run.log) {
  const line = document.createElement("div");
  line.textContent = `${moment(at, 1e7).padStart(10)}  ${text}`;
  line.onclick = () => { show(at - 25e8, at + 25e8); element("lanes").scrollIntoView({ block: "nearest" }); };
  element("log").append(line);
}
for (const [shade, [colour, meaning]] of Object.entries(SHADES)) {
  if (shade === "fault" ? !faults.length : !bars.some((bar) => bar[3] === shade)) continue;
  const entry = document.createElement("span"), sample = document.createElement("i");
  sample.style.background = colour;
  entry.append(sample, meaning);
  element("legend").append(entry, " ");
}
element("with-messages").hidden = !run.messages.length;
element("messages").onchange = draw;
element("jump").hidden = !run.violation;
element("jump").onclick = jump;
element("zoom-in").onclick = () => zoom(.5);
element("zoom-out").onclick = () => zoom(2);
element("all").onclick = () => show(...whole);
element("lanes").onpointermove = point;
element("lanes").onpointerleave = () => { element("tip").hidden = true; };
element("lanes").addEventListener("wheel", (event) => {
  // Over the names of the lanes the wheel scrolls the page.
  if (event.offsetX < LEFT) return;
  event.preventDefault();
  zoom(event.deltaY > 0 ? 1.3 : 1 / 1.3, timeAt(event.offsetX));
}, { passive: false });
onresize = draw;
draw();

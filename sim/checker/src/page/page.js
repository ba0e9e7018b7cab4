"use strict";
const element = (id) => document.getElementById(id);
const run = JSON.parse(element("run").textContent);
const SHADES = {
  answered: ["#8fcf9b", "answered"], unjudged: ["#b9d4ee", "not checked"], failed: ["#c5c9cf", "had no effect"],
  unknown: ["#f2d16b", "outcome unknown"], undecided: ["#cdb4ea", "undecided"], follower: ["#dde5ee", "follower"],
  candidate: ["#e6b9dc", "candidate"], leader: ["#7fb0ea", "leader"], involved: ["#ff9f43", "in the counterexample"],
  violation: ["#ef5350", "has no place"],
};
const LEFT = 130, LANE = 28, STUB = 10;
const whole = [-run.end / 100 - 1, run.end * 1.01 + 1];
let [from, to] = whole;
// What is on the screen, for the pointer: left, top, right, bottom, and a function that tells of it.
let drawn = [];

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
  g.font = "12px system-ui, sans-serif";
  g.textBaseline = "middle";
  return g;
}

function box(g, colour, left, top, wide, high, text = "") {
  g.fillStyle = colour;
  g.fillRect(left, top, wide, high);
  if (!text || wide < 24) return;
  g.save();
  g.beginPath();
  g.rect(left, top, wide - 3, high);
  g.clip();
  g.fillStyle = "#1c2430";
  g.fillText(text, Math.max(left, LEFT) + 4, top + high / 2);
  g.restore();
}

function drawAxis(axis, g, height) {
  const rough = (to - from) / Math.max(2, width() / 150), power = 10 ** Math.floor(Math.log10(rough));
  const step = Math.max(1, [1, 2, 5, 10].find((n) => n * power >= rough) * power);
  for (let at = Math.ceil((from + run.first % step) / step) * step - run.first % step; at <= to; at += step) {
    box(g, "#e3e6ea", x(at), 0, 1, height);
    box(axis, "#4a5563", x(at), 20, 1, 16);
    axis.fillText(moment(at, step), x(at) + 4, 28);
  }
  for (const [begin, end, text] of run.faults) {
    const left = x(begin), wide = Math.max(2, x(end ?? Infinity) - left);
    box(g, "rgba(150, 110, 60, .13)", left, 0, wide, height);
    box(axis, "#e4d3b8", left, 0, wide, 18, text);
    drawn.push([left, 0, left + wide, height, () => `fault: ${text}\n${moment(begin)} to ${end === null ? "the end" : moment(end)}`]);
  }
}

function drawBars(g) {
  const marks = [];
  for (const [lane, begin, end, shade, text, asked] of run.bars) {
    const isMarked = shade === "violation" || shade === "involved";
    // An operation without an answer stays open for ever. Only in the counterexample is that worth the room.
    const left = x(begin), right = end !== null ? x(end) : isMarked ? width() : left + STUB;
    if (right < LEFT || left > width() || (end === null && !isMarked && begin < from)) continue;
    const wide = Math.max(isMarked ? 4 : 1, right - left), top = lane * LANE + 3, colour = SHADES[shade][0];
    box(g, colour, left, top, wide > 6 ? wide - 1 : wide, LANE - 10, text);
    if (asked !== null) box(g, colour, left, asked * LANE + LANE - 6, wide, 4);
    if (isMarked) marks.push([left, top, wide, shade]);
    const at = asked === null ? "" : ` at ${run.lanes[asked]}`;
    const tell = () => `${text}\n${run.lanes[lane]}${at}, ${SHADES[shade][1]}\n${moment(begin)} to ${end === null ? "no answer" : moment(end)}`;
    drawn.push([left - 1, top, left + wide + 1, top + LANE - 10, tell]);
  }
  for (const [left, top, wide, shade] of marks) {
    g.strokeStyle = shade === "violation" ? "#8e1c1c" : "#b8620c";
    g.lineWidth = 2;
    g.strokeRect(left - 1, top - 1, wide + 1, LANE - 8);
  }
}

function drawMessages(g) {
  const seen = run.messages.filter(([, sent, , arrived]) => sent <= to && (arrived ?? sent) >= from);
  // Thousands would only be a grey wall.
  if (seen.length > 1500) return " Zoom in to see messages.";
  g.lineWidth = 1;
  for (const [sender, sent, receiver, arrived, text] of seen) {
    const [x0, y0, goal] = [exactX(sent), (sender + .5) * LANE, (receiver + .5) * LANE];
    const [x1, y1] = arrived === null ? [x0 + 4, (y0 + goal) / 2] : [exactX(arrived), goal];
    g.strokeStyle = g.fillStyle = arrived === null ? "#c62828" : "rgba(40, 55, 80, .55)";
    g.beginPath();
    g.moveTo(x0, y0);
    g.lineTo(x1, y1);
    g.stroke();
    g.fillRect(x1 - 2, y1 - 2, 4, 4);
    const tell = () => `${text}\n${run.lanes[sender]} to ${run.lanes[receiver]}\n${moment(sent)} to ${arrived === null ? "lost" : moment(arrived)}`;
    drawn.push([x1 - 4, y1 - 4, x1 + 4, y1 + 4, tell]);
  }
  return "";
}

function draw() {
  const height = run.lanes.length * LANE, g = pen("lanes", height), axis = pen("axis", 36);
  drawn = [];
  drawAxis(axis, g, height);
  drawBars(g);
  const hint = drawMessages(g);
  if (run.violation) box(g, "#c62828", x(run.violation[1]), 0, 2, height);
  box(g, "#fff", 0, 0, LEFT, height);
  box(axis, "#fff", 0, 0, LEFT, 36);
  run.lanes.forEach((name, lane) => {
    box(g, "#eef0f3", 0, (lane + 1) * LANE - 1, width(), 1);
    g.fillStyle = "#1c2430";
    g.fillText(name, 0, (lane + .5) * LANE, LEFT - 8);
  });
  element("range").textContent = `${moment(Math.max(from, 0))} to ${moment(Math.min(to, run.end))}.${hint}`;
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
  show(begin - margin, end + margin);
  const culprit = run.bars.find((bar) => bar[3] === "violation");
  const top = element("lanes").getBoundingClientRect().top + (culprit ? culprit[0] * LANE : 0);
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
element("note").textContent = [
  run.summed && `To keep this page small, ${run.summed} operations are drawn in groups.`,
  run.leftOut && `${run.leftOut} messages and faults are left out.`,
].filter(Boolean).join(" ");
for (const [shade, [colour, meaning]] of Object.entries(SHADES)) {
  if (!run.bars.some((bar) => bar[3] === shade)) continue;
  const sample = document.createElement("i");
  sample.style.background = colour;
  element("legend").append(sample, meaning);
}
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

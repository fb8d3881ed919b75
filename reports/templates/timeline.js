// The operations of all clients, by process. Few operations are drawn as bars, many as one colour for each pixel.

const OUTCOMES = ["ok", "fail", "info"], FILTERS = ["key", "process", "node", "outcome"];
const COLUMNS = { start: Float64Array, end: Float64Array, event: Float64Array, process: Int32Array, key: Int32Array, outcome: Int8Array };
const BARS_MAX = 600, LANE_PX = 17, LANES_PX = 442, RUNNING_MAX = 30;

// Reads what `pack` of reports/operations.py wrote.
function readTable(buffer) {
  let at = new Uint8Array(buffer).indexOf(10) + 1;
  const table = JSON.parse(new TextDecoder().decode(buffer.slice(0, at)));
  for (const [name, Column] of Object.entries(COLUMNS)) {
    table[name] = new Column(buffer, at, table.count);
    at += table[name].byteLength;
  }
  table.texts ??= {};
  return table;
}

// Returns the rows that the filters let pass.
function filterRows({ count, keys, processes, key, process, outcome }, view) {
  const hasKey = keys.map((name) => !view.key || name === view.key), wanted = OUTCOMES.indexOf(view.outcome);
  const hasProcess = processes.map(([name, node]) => (!view.process || name === view.process) && (!view.node || node === view.node));
  const rows = new Uint32Array(count);
  let found = 0;
  for (let row = 0; row < count; row++) {
    if (hasKey[key[row]] && hasProcess[process[row]] && (wanted < 0 || outcome[row] === wanted)) rows[found++] = row;
  }
  return rows.subarray(0, found);
}

// Returns the lanes, each a list of processes. Those of one node share a lane if they follow each other, as after an `info`.
function packLanes({ processes, process, start, end }, rows) {
  const lives = [], lanes = [];
  for (let at = 0; at < rows.length; at++) {
    const row = rows[at], code = process[row];
    (lives[code] ??= { code, name: processes[code][0], node: processes[code][1], from: start[row], to: 0 }).to = end[row];
  }
  for (const life of lives.filter(Boolean).sort((a, b) => a.from - b.from)) {
    const free = lanes.find((lane) => lane[0].node === life.node && lane.at(-1).to <= life.from);
    if (free) free.push(life); else lanes.push([life]);
  }
  return lanes.sort((a, b) => a[0].node.localeCompare(b[0].node, "en", { numeric: true }));
}

class Timeline extends Plot {
  #filters = null;
  #listed = null;
  #nextX = new Map(); // in each lane, where the bar to the right begins: a label may use the room up to it
  #wanted = new Set();
  #isAsking = false;

  constructor(view, buffer) {
    super($("#plot-operations"), view);
    this.load(buffer);
    $("#filters").addEventListener("input", ({ target }) => view.set({ [target.name]: target.value }));
    for (const button of $$("[data-key]")) button.addEventListener("click", () => view.press(button.dataset.key));
  }

  #title(process, node) { return this.view.scene.of_workers ? (node === "client" ? node : `worker ${node}`) : `process ${process} ${node}`; }

  load(buffer) {
    this.table = readTable(buffer);
    const nodes = [...new Set(this.table.processes.map(([, node]) => node))].filter(Boolean).sort();
    $("[name=node]").replaceChildren(new Option("all", ""), ...nodes.map((node) => new Option(node)));
    this.#filters = null;
    this.view.redraw();
  }

  height() {
    const filters = JSON.stringify(FILTERS.map((name) => this.view[name]));
    if (filters !== this.#filters) this.#filter();
    this.#filters = filters;
    return clamp(this.lanes.length * LANE_PX, LANE_PX, LANES_PX);
  }

  paint() {
    const { view, table } = this, rows = this.#between(view.from, view.to, BARS_MAX + 1);
    this.#nextX = new Map(rows.length > BARS_MAX ? [...this.tops].map((top) => [top, 0]) : []);
    if (rows.length > BARS_MAX) this.#pixels();
    else for (const row of rows.reverse()) this.#bar(row, `${OUTCOMES[table.outcome[row]]}-bar`, OUTCOMES[table.outcome[row]]);
    for (const [event] of view.selected?.steps ?? []) this.#mark(event, null, "text");
    for (const anomaly of view.scene.anomalies) this.#mark(anomaly.guilty, "invalid", "invalid");
    const stride = Math.ceil(12 / this.lanePx), at = clamp(view.at, view.from, view.to);
    for (let lane = 0; lane < this.lanes.length; lane += stride) {
      const { name, node } = this.lanes[lane].findLast((life) => life.from <= at) ?? this.lanes[lane][0];
      this.text("muted", this.#title(name, node), LEFT_PX - 4, (lane + 0.5) * this.lanePx, LEFT_PX - 4, "right");
    }
    this.#list();
    this.#ask();
  }

  #filter() {
    const { table, view } = this, rows = this.rows = filterRows(table, view);
    this.lanes = packLanes(table, rows);
    this.lanePx = Math.min(LANE_PX, LANES_PX / this.lanes.length);
    this.tops = new Int32Array(table.processes.length);
    this.lanes.forEach((lane, at) => lane.forEach(({ code }) => { this.tops[code] = at * this.lanePx; }));
    const reach = this.reach = new Float64Array(rows.length); // the latest end up to each row, for bisection
    for (let at = 0, latest = 0; at < rows.length; at++) reach[at] = latest = Math.max(latest, table.end[rows[at]]);
    for (const name of FILTERS) $(`[name=${name}]`).value = view[name];
    $("#shown").textContent = `${rows.length.toLocaleString("en")} operations${rows.length < table.count ? " match" : ""}.`;
    this.#listed = null;
  }

  // Returns the rows that may overlap a period.
  #near(from, to) {
    const { rows, reach, table } = this;
    return rows.subarray(firstWhere(rows.length, (at) => reach[at] >= from), firstWhere(rows.length, (at) => table.start[rows[at]] > to));
  }

  #between(from, to, most) {
    const rows = this.#near(from, to), { end } = this.table, found = [];
    for (let at = 0; at < rows.length && found.length < most; at++) if (end[rows[at]] >= from) found.push(rows[at]);
    return found;
  }

  // A pixel shows `info` if it has one, else `ok`. So it shows `fail` only where nothing succeeded.
  #pixels() {
    const { from, to } = this.view, { start, end, process, outcome } = this.table, { tops, width } = this;
    const rows = this.#near(from, to), scale = (width - 1) / (to - from), grid = new Uint8Array(width * LANES_PX);
    for (let at = 0; at < rows.length; at++) {
      const row = rows[at];
      if (end[row] < from) continue;
      const line = tops[process[row]] * width, bit = 1 << outcome[row];
      const last = end[row] > to ? width - 1 : (end[row] - from) * scale | 0;
      for (let x = start[row] < from ? 0 : (start[row] - from) * scale | 0; x <= last; x++) grid[line + x] |= bit;
    }
    const colours = [null, "ok-2", "fail", "ok-2", "info", "info", "info", "info"];
    for (const top of new Set(tops)) {
      for (let x = 0, next; x < width; x = next) {
        const colour = colours[grid[top * width + x]];
        for (next = x + 1; next < width && colours[grid[top * width + next]] === colour;) next++;
        if (colour) this.box(colour, LEFT_PX + x, top + 2, next - x, Math.max(1, Math.floor(this.lanePx) - 5));
      }
    }
  }

  #bar(row, fill, edge, least = 1) {
    const { start, end, process } = this.table, [x, wide] = this.span(start[row], end[row]);
    const y = this.tops[process[row]], width = Math.max(wide, least), height = Math.max(least, this.lanePx - 2);
    this.box(edge, x, y, width, height);
    if (width > 2 && height > 2) this.box(fill, x + 1, y + 1, width - 2, height - 2);
    const label = this.#label(row), middle = y + height / 2 + 1, beside = (this.#nextX.get(y) ?? LEFT_PX + this.width) - x - width - 5;
    if (height > 10 && width > Math.min(beside, label.length * CHAR_PX)) this.text(fill === "invalid" ? "card" : "text", label, x + 3, middle, width - 4);
    else if (height > 10 && beside > 50) this.text("text", label, x + width + 3, middle, beside);
    this.#nextX.set(y, Math.min(x, this.#nextX.get(y) ?? x));
    this.hit(x, y, width, height, `${this.#who(row)}${label} (${this.view.time(start[row])} to ${this.view.time(end[row])})`);
  }

  #mark(event, fill, edge) {
    const { rows, table } = this, row = rows[firstWhere(rows.length, (at) => table.event[rows[at]] >= event)];
    if (table.event[row] === event && this.sees(table.start[row], table.end[row])) this.#bar(row, fill ?? `${OUTCOMES[table.outcome[row]]}-bar`, edge, 4);
  }

  #who(row) {
    const { processes, process, keys, key } = this.table;
    return `${this.#title(...processes[process[row]])}${keys.length > 1 ? `, key ${keys[key[row]]}` : ""}: `;
  }

  #label(row) {
    if (!(row in this.table.texts)) this.#wanted.add(row);
    return this.table.texts[row] ?? "…";
  }

  // The same as text, for readers without a mouse.
  #list() {
    const { at } = this.view, rows = this.#between(at, at, RUNNING_MAX), labels = rows.map((row) => this.#label(row));
    if (this.#listed === `${at} ${labels}`) return;
    this.#listed = `${at} ${labels}`;
    $("#moment").textContent = this.view.time(at);
    const items = rows.map((row, place) => element("li", {}, element("b", {}, this.#who(row)), labels[place]));
    $("#running").replaceChildren(...(items.length ? items : [element("li", {}, "No operation.")]));
  }

  // The server sends the texts of visible operations only. If it is gone, the bars stay without them.
  async #ask() {
    const rows = [...this.#wanted], { texts } = this.table;
    this.#wanted.clear();
    if (this.#isAsking || !rows.length) return;
    this.#isAsking = true;
    const found = await ask(`texts?rows=${rows}`).then((answer) => answer.json(), () => []);
    rows.forEach((row, at) => { texts[row] = found[at] ?? "?"; });
    this.#isAsking = false;
    this.view.redraw();
  }
}

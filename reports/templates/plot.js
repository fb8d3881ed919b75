// Plots on the shared time axis: faults behind the content, anomalies and the cursor in front of it.

const LEFT_PX = 112, RIGHT_PX = 8, TOP_PX = 26, BOTTOM_PX = 22, CHAR_PX = 6.7;

// A subclass has `height()` and `paint()`. While it paints, it calls `hit` for whatever has a hover text.
class Plot {
  #hits = [];
  #drag = null;
  #colours = {};

  constructor(place, view) {
    Object.assign(this, { place, view, canvas: $("canvas", place) });
    this.pen = this.canvas.getContext("2d");
    this.#listen();
    view.watch(() => this.draw());
  }

  x(seconds) { return LEFT_PX + (seconds - this.view.from) / (this.view.to - this.view.from) * this.width; }

  seconds(x) { return this.view.from + clamp((x - LEFT_PX) / this.width, 0, 1) * (this.view.to - this.view.from); }

  // Returns the left edge and the width of the visible part of a period.
  span(from, to) {
    const [left, right] = [from, to].map((each) => clamp(this.x(each), LEFT_PX, LEFT_PX + this.width));
    return [left, Math.max(right - left, 1)];
  }

  sees(from, to = from) { return to >= this.view.from && from <= this.view.to; }

  colour(name) { return this.#colours[name] ??= getComputedStyle(this.canvas).getPropertyValue(`--${name}`); }

  box(colour, x, y, width, height) {
    this.pen.fillStyle = this.colour(colour);
    this.pen.fillRect(x, y, width, height);
  }

  // Writes as much of a text as fits into `room` pixels.
  text(colour, text, x, y, room = Infinity, align = "left") {
    const most = Math.floor(room / CHAR_PX);
    if (!text || most < 3) return;
    Object.assign(this.pen, { fillStyle: this.colour(colour), textAlign: align });
    this.pen.fillText(text.length > most ? `${text.slice(0, most - 1)}…` : text, x, y);
  }

  hit(x, y, width, height, text, anomaly) { this.#hits.push({ x, y, width, height, text, anomaly }); }

  draw() {
    const { canvas, pen, view } = this, height = this.height(), whole = height + TOP_PX + BOTTOM_PX;
    const wide = Math.max(canvas.clientWidth, 200), scale = devicePixelRatio;
    [this.#hits, this.#colours, this.width] = [[], {}, wide - LEFT_PX - RIGHT_PX];
    canvas.style.height = `${whole}px`;
    Object.assign(canvas, { width: wide * scale, height: whole * scale });
    pen.setTransform(scale, 0, 0, scale, 0, TOP_PX * scale);
    Object.assign(pen, { font: `11px ${this.colour("mono")}`, textBaseline: "middle" });
    this.#bands(height);
    this.#axis(height);
    this.paint();
    if (view.at && this.sees(view.at)) this.box("text", this.x(view.at), 0, 1, height + 4);
    for (const anomaly of view.scene.anomalies.filter((each) => this.sees(each.at_s))) {
      this.box("invalid", this.x(anomaly.at_s) - 1.5, -11, 4, 11);
      this.hit(this.x(anomaly.at_s) - 3, -14, 6, 14, anomaly.name, anomaly);
    }
    if (this.#drag) this.box("ok-fill", this.#drag[0], 0, this.#drag[1] - this.#drag[0], height);
  }

  #bands(height) {
    let free = 0;
    for (const [from, to, name, tint] of this.view.scene.bands.filter(([from, to]) => this.sees(from, to))) {
      const [x, width] = this.span(from, to);
      this.box(`tint-${tint}-fill`, x, -TOP_PX + 2, width, height + TOP_PX - 2);
      this.hit(x, -TOP_PX, width, TOP_PX, name);
      if (x < free) continue;
      this.text(`tint-${tint}-text`, name, x + 3, -17, LEFT_PX + this.width - x);
      free = x + (name.length + 1) * CHAR_PX;
    }
  }

  #axis(height) {
    const { from, to, scene } = this.view;
    const least = Math.max((to - from) * 90 / this.width, 1e-9), power = 10 ** Math.floor(Math.log10(least));
    const step = power * ([1, 2, 5].find((each) => each * power >= least) ?? 10);
    const decimals = clamp(Math.ceil(-Math.log10(step / scene.unit_s) - 1e-6), 0, 9);
    this.box("line", LEFT_PX, height, this.width, 1);
    for (let count = 0; count < 40; count++) {
      const at = (Math.ceil(from / step) + count) * step, x = this.x(at);
      if (x > LEFT_PX + this.width - 24) break;
      this.box("muted", x, height, 1, 4);
      this.text("muted", this.view.time(at, decimals), x, height + 13, Infinity, "center");
    }
  }

  #under({ offsetX: x, offsetY }) {
    const y = offsetY - TOP_PX;
    return this.#hits.findLast((it) => x >= it.x - 1 && x <= it.x + it.width + 1 && y >= it.y && y <= it.y + it.height);
  }

  #listen() {
    const { canvas, view } = this, on = canvas.addEventListener.bind(canvas);
    on("pointerdown", (event) => {
      if (event.button) return;
      this.#drag = [event.offsetX, event.offsetX];
      canvas.setPointerCapture(event.pointerId);
    });
    on("pointermove", (event) => {
      canvas.title = this.#under(event)?.text ?? "";
      if (!this.#drag) return;
      this.#drag[1] = event.offsetX;
      view.redraw();
    });
    on("pointerup", (event) => {
      if (!this.#drag) return;
      const [left, right] = this.#drag.sort((a, b) => a - b), anomaly = this.#under(event)?.anomaly;
      this.#drag = null;
      if (right - left > 4) view.show(this.seconds(left), this.seconds(right) - this.seconds(left));
      else if (anomaly) dispatchEvent(new CustomEvent("anomaly", { detail: anomaly.number }));
      else view.moveCursor(this.seconds(left));
    });
    on("pointercancel", () => { this.#drag = null; });
    on("dblclick", () => view.press("0"));
    on("keydown", (event) => event.ctrlKey || event.metaKey || event.altKey || (view.press(event.key) && event.preventDefault()));
    on("wheel", (event) => {
      if (!event.ctrlKey) return;
      event.preventDefault();
      view.zoom(Math.exp(event.deltaY / 200), this.seconds(event.offsetX));
    }, { passive: false });
  }
}

// Draws a Figure of reports/plots.py.
class FigurePlot extends Plot {
  #inLegend = null;

  get figure() { return this.view.scene.figures[this.place.id.replace("plot-", "")]; }

  height() { return this.figure.height_px; }

  paint() {
    const { figure } = this, y = (value) => (figure.top - value) / (figure.top - figure.bottom) * figure.height_px;
    for (const [value, text] of figure.ticks) {
      this.box("grid", LEFT_PX, Math.round(y(value)), this.width, 1);
      this.text("muted", text, LEFT_PX - 8, y(value), LEFT_PX - 8, "right");
    }
    for (const layer of figure.layers) {
      this.pen.fillStyle = this.pen.strokeStyle = this.colour(layer.colour);
      if (layer.shape === "boxes") this.#boxes(layer, y);
      else if (["points", "rings", "crosses"].includes(layer.shape)) this.#points(layer, y);
      else this.#line(layer, y);
    }
    if (this.#inLegend === figure) return;
    this.#inLegend = figure;
    const entry = ({ shape, colour, name }) => element("span", { style: `--c: var(--${colour})` }, name, shape === "dashes" ? " (dashed)" : "");
    $(".legend", this.place).replaceChildren(...figure.layers.filter((layer) => layer.marks.length).map(entry));
  }

  #boxes({ colour, marks }, y) {
    for (const [from, one, to, other, label, hover] of marks) {
      if (!this.sees(from, to)) continue;
      const [x, width] = this.span(from, to), top = Math.min(y(one), y(other)), height = Math.abs(y(one) - y(other));
      this.box(colour, Math.round(x), top, Math.max(1, Math.round(x + width) - Math.round(x) - (label ? 1 : 0)), height);
      this.text("text", label, x + 4, top + height / 2 + 1, width - 6);
      this.hit(x, top, width, height, hover);
    }
  }

  #points({ shape, marks }, y) {
    for (const [at, value, hover] of marks) {
      if (!this.sees(at)) continue;
      const x = Math.round(this.x(at)), top = Math.round(y(value));
      if (shape === "points") this.pen.fillRect(x - 1, top - 1, 2, 2);
      else if (shape === "crosses") this.#cross(x, top);
      else this.pen.strokeRect(x - 1.5, top - 1.5, 3, 3);
      if (hover) this.hit(x - 4, top - 4, 8, 8, hover);
    }
  }

  #cross(x, y) {
    this.pen.save();
    this.pen.lineWidth = 2.5;
    this.pen.stroke(new Path2D(`M${x - 5} ${y - 5}l10 10m0 -10l-10 10`));
    this.pen.restore();
  }

  #line({ shape, marks }, y) {
    const { pen } = this, path = new Path2D();
    marks.forEach(([at, value], place) => {
      const joined = place && marks[place - 1][1] !== null;
      if (value !== null) path[joined ? "lineTo" : "moveTo"](clamp(this.x(at), -1e4, 1e4), y(value));
    });
    pen.save();
    pen.beginPath();
    pen.rect(LEFT_PX, 0, this.width, this.height());
    pen.clip();
    pen.setLineDash(shape === "dashes" ? [3, 3] : []);
    pen.stroke(path);
    pen.restore();
  }
}

"use strict";
// What the reader has chosen. All parts of a page draw themselves from it, and the URL holds it.

const $ = (selector, within = document) => within.querySelector(selector);
const $$ = (selector, within = document) => [...within.querySelectorAll(selector)];
const clamp = (number, low, high) => Math.min(Math.max(number, low), high);

// Children are added as nodes or as text, never as HTML.
function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

// Returns the first place from 0 to `count` for which `isAfter` is true, by bisection.
function firstWhere(count, isAfter) {
  let low = 0, high = count;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isAfter(middle)) high = middle; else low = middle + 1;
  }
  return low;
}

class View {
  #listeners = [];
  #frame = 0;
  #timer = 0;

  // `scene` has the content of the plots: see reports/html.py. Times are seconds since the start of the run.
  constructor(scene) {
    this.scene = scene;
    this.#readUrl();
    addEventListener("hashchange", () => location.hash.includes("=") && this.#readUrl());
    addEventListener("resize", () => this.redraw());
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.redraw());
  }

  get defaults() {
    const at = this.scene.anomalies[0]?.at_s ?? 0;
    return { from: 0, to: this.end, at, anomaly: 0, step: 0, key: "", process: "", node: "", outcome: "", search: "" };
  }

  get end() { return this.scene.duration_s || 1; }

  get selected() { return this.scene.anomalies.find((each) => each.number === this.anomaly); }

  watch(listener) {
    this.#listeners.push(listener);
    this.redraw();
  }

  set(changes) {
    Object.assign(this, changes);
    this.redraw();
    clearTimeout(this.#timer); // browsers limit how often the URL may change
    this.#timer = setTimeout(() => this.#writeUrl(), 100);
  }

  // Shows `length` seconds from `from` on, as far as the run has them.
  show(from, length) {
    length = clamp(length, this.end * 1e-9, this.end);
    from = clamp(from, 0, this.end - length);
    this.set({ from, to: from + length });
  }

  zoom(factor, around = clamp(this.at, this.from, this.to)) {
    this.show(around - (around - this.from) * factor, (this.to - this.from) * factor);
  }

  moveCursor(at) {
    const length = this.to - this.from;
    if (at < this.from || at > this.to) this.show(at - length / 2, length);
    this.set({ at });
  }

  // Does what a key stands for. Returns false for any other key.
  press(key) {
    const factor = { "+": 0.5, "=": 0.5, "-": 2, 0: 1e12 }[key], way = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (factor) this.zoom(factor);
    if (way) this.moveCursor(clamp(this.at + way * (this.to - this.from) / 50, 0, this.end));
    return Boolean(factor || way);
  }

  // A history without times has only the places of its events.
  time(seconds, decimals = 3) {
    const { unit, unit_s } = this.scene, number = seconds / unit_s;
    return unit ? `${number.toFixed(decimals)} ${unit}` : `event ${Math.round(number)}`;
  }

  redraw() { this.#frame ||= requestAnimationFrame(() => this.draw()); }

  draw() {
    this.#frame = 0;
    for (const listener of this.#listeners) listener();
  }

  #readUrl() {
    const given = new URLSearchParams(location.hash.slice(1));
    for (const [name, usual] of Object.entries(this.defaults)) {
      const text = given.get(name) ?? usual;
      this[name] = typeof usual === "string" ? text : Number.isFinite(+text) ? +text : usual;
    }
    if (!(this.from >= 0 && this.from < this.to && this.to <= this.end * 1.001)) [this.from, this.to] = [0, this.end];
    this.redraw();
  }

  #writeUrl() {
    const short = (value) => (typeof value === "number" ? +value.toPrecision(12) : value);
    const changed = Object.entries(this.defaults).filter(([name, usual]) => this[name] !== usual);
    history.replaceState(null, "", `#${new URLSearchParams(changed.map(([name]) => [name, short(this[name])]))}`);
  }
}

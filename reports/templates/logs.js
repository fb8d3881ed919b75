// The merged logs of all nodes. The list follows the cursor, and a click on a line moves the cursor.

const LINES_AROUND = 50;

class Logs {
  #filters = null;
  #at = null;

  constructor(view, buffer) {
    this.view = view;
    this.load(buffer);
    view.watch(() => this.draw());
    $("#search").addEventListener("input", ({ target }) => view.set({ search: target.value }));
  }

  // Each line is a Line of reports/logs.py.
  load(buffer) {
    this.lines = JSON.parse(new TextDecoder().decode(buffer));
    this.#filters = null;
    this.view.redraw();
  }

  draw() {
    const { at, node, search } = this.view, filters = JSON.stringify([node, search]);
    if (filters === this.#filters && at === this.#at) return;
    if (filters !== this.#filters) {
      $("#search").value = search;
      this.chosen = this.lines.filter(([, , by, ...texts]) => (!node || by === node) && texts.join(" ").toLowerCase().includes(search.toLowerCase()));
    }
    [this.#filters, this.#at] = [filters, at];
    const middle = firstWhere(this.chosen.length, (place) => this.chosen[place][0] > at);
    const cursor = element("li", { className: "cursor" }, `cursor at ${this.view.time(at)}`);
    this.#fill(middle, cursor);
  }

  // Shows the lines around a place, and buttons for those further away.
  #fill(middle, ...cursor) {
    const first = Math.max(0, middle - LINES_AROUND), last = middle + LINES_AROUND, list = $("#log");
    const items = (from, to) => this.chosen.slice(from, to).map((line) => this.#item(line));
    const go = (place) => { this.#fill(place); list.focus(); };
    const more = (count, text, place) => (count > 0 ? [element("li", {}, element("button", { onclick: () => go(place) }, `${count} ${text}`))] : []);
    const after = [...cursor, ...items(middle, last), ...more(this.chosen.length - last, "later lines", last)];
    list.replaceChildren(...more(first, "earlier lines", first), ...items(first, middle), ...after);
    list.scrollTop = after[0].offsetTop - list.clientHeight / 2;
  }

  #item([at, isStamped, node, text, fields]) {
    const onclick = () => getSelection().isCollapsed && this.view.moveCursor(at);
    const open = Boolean(this.view.search) && !text.toLowerCase().includes(this.view.search.toLowerCase());
    const summary = element("summary", { title: "the other fields of this line" }, "fields");
    const folded = fields ? [" ", element("details", { open, onclick: (event) => event.stopPropagation() }, summary, fields)] : [];
    return element("li", { onclick }, element("b", {}, `${isStamped ? this.view.time(at) : "no time"} ${node} `), text, ...folded);
  }
}

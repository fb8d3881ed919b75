// The cards of the anomalies, and the player that steps through a proof.

const STEP_MS = 3000;

class Player {
  #timer = 0;
  #drawn = "";

  constructor(view) {
    this.view = view;
    const on = (selector, act) => $$(selector).forEach((button) => button.addEventListener("click", () => act(button.dataset)));
    on("[data-show]", ({ show }) => this.select(+show));
    on("[data-zoom]", ({ zoom }) => { this.select(+zoom); $("#timeline").scrollIntoView(); $("canvas").focus({ preventScroll: true }); });
    on("[data-play]", ({ play }) => { this.select(+play); this.play(); this.draw(); $("#play").focus(); });
    on("#back", () => this.go(view.step - 1));
    on("#next", () => this.go(view.step + 1));
    on("#play", () => (this.#timer ? this.pause() : this.play()));
    on("#close", () => { this.pause(); view.set({ step: 0 }); $(`[data-play="${view.anomaly}"]`).focus({ preventScroll: true }); });
    addEventListener("anomaly", ({ detail }) => { this.select(detail); this.reveal(); });
    view.watch(() => this.draw());
    if (view.selected) this.reveal();
  }

  get card() { return document.getElementById(`anomaly-${this.view.anomaly}`); }

  // Chooses an anomaly, and zooms all plots to it.
  select(anomaly) {
    this.pause();
    this.view.set({ anomaly, step: 0, process: "", node: "", outcome: "" });
    if (!this.view.selected) return;
    const { from_s, to_s, at_s, key } = this.view.selected, length = to_s - from_s || this.view.end / 50;
    this.view.set({ key });
    this.view.show(from_s - length / 4, length * 1.5);
    this.view.moveCursor(at_s);
  }

  reveal() {
    this.draw();
    this.card.parentElement.open = true;
    this.card.parentElement.scrollIntoView();
  }

  go(step) {
    const { steps } = this.view.selected;
    this.pause();
    this.view.set({ step: clamp(step, 1, steps.length) });
    this.view.moveCursor(steps[this.view.step - 1][1]);
  }

  play() {
    const count = this.view.selected.steps.length;
    this.go(this.view.step % count + 1);
    if (this.view.step === count) return;
    this.#timer = setTimeout(() => this.view.selected && this.play(), STEP_MS);
    $("#play").textContent = "Pause";
  }

  pause() {
    clearTimeout(this.#timer);
    this.#timer = 0;
    $("#play").textContent = "Play";
  }

  draw() {
    const { anomaly, step, selected } = this.view, { card } = this;
    if (this.#drawn === `${anomaly} ${step}`) return;
    this.#drawn = `${anomaly} ${step}`;
    for (const each of $$(".now, .later")) each.classList.remove("now", "later");
    const item = card && $$(".steps li", card)[step - 1];
    $("#player").hidden = !item;
    if (!card) return;
    card.parentElement.open = true;
    for (const other of $$(".case", card.parentElement)) other.classList.toggle("folded", other !== card);
    for (const button of $$("[data-show]", card.parentElement)) button.ariaPressed = +button.dataset.show === anomaly;
    if (!item) return;
    item.classList.add("now");
    selected.steps.slice(step - 1).forEach(([event], ahead) => $(`[data-event="${event}"]`, card).classList.add(ahead ? "later" : "now"));
    $("#sentence").replaceChildren(`${step} of ${selected.steps.length}: `, ...item.cloneNode(true).childNodes);
  }
}

// Starts the parts that this page has.

async function ask(path) {
  const answer = await fetch(path);
  if (!answer.ok) throw new Error(`the server answered ${answer.status}`);
  return answer;
}

function unpack(name) {
  const text = atob($(`#${name}-data`).textContent), bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return new Response(new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"))).arrayBuffer();
}

// Shows what the file has at once. If that is an excerpt and `kingslayer serve` sent the page, the rest follows.
async function startPart(Part, name, view) {
  const part = new Part(view, await unpack(name)), note = $(`#${name}-note`);
  if (!note.textContent || !$("#export")) return;
  note.textContent = "This is an excerpt. The server is reading the rest…";
  try {
    part.load(await (await ask(name)).arrayBuffer());
    note.textContent = "";
  } catch (error) {
    note.textContent = `This is an excerpt. The rest could not be read: ${error.message}.`;
  }
}

function investigate() {
  const view = new View(JSON.parse($("#scene").textContent));
  for (const name of Object.keys(view.scene.figures)) new FigurePlot($(`#plot-${name}`), view);
  if ($("#player")) new Player(view);
  if (location.hash.includes("=") && !view.selected) $("#timeline").scrollIntoView();
  startPart(Timeline, "operations", view);
  if ($("#log")) startPart(Logs, "logs", view);
  let closed = [];
  for (const [event, isPaper] of [["beforeprint", true], ["afterprint", false]]) {
    addEventListener(event, () => {
      if (isPaper) closed = $$("details:not([open])");
      for (const card of closed) card.open = isPaper;
      document.documentElement.classList.toggle("paper", isPaper);
      view.draw();
    });
  }
}

async function copy({ target: button }) {
  button.dataset.label ??= button.textContent;
  try {
    await navigator.clipboard.writeText(button.dataset.copy);
    button.textContent = "Copied";
    setTimeout(() => { button.textContent = button.dataset.label; }, 1500);
  } catch { // pages from other machines have no clipboard without TLS
    prompt("Copy this command:", button.dataset.copy);
  }
}

for (const button of $$("[data-copy]")) button.addEventListener("click", copy);
if ($("#scene")) investigate();
if ($("#ring")) followRun();

// A run in progress. The server sends its whole state twice a second.

function followRun() {
  const source = new EventSource("events");
  let view;
  source.onmessage = ({ data }) => {
    const { scene, status, ring } = JSON.parse(data);
    $("#progress").textContent = status;
    $("#ring").innerHTML = ring; // from ring.html, which escapes every text
    if (!view) {
      view = new View(scene);
      for (const place of $$(".plot")) new FigurePlot(place, view);
    }
    const follows = view.to >= view.end;
    view.scene = scene;
    if (follows) view.to = view.end;
    view.redraw();
  };
  source.addEventListener("end", ({ data }) => {
    source.close();
    const problem = JSON.parse(data);
    if (problem) $("#progress").textContent = problem; else $("#ended").hidden = false;
  });
  source.onerror = () => { $("#progress").textContent = "The server does not answer. Trying again…"; };
}

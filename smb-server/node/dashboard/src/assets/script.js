// Live updates and local time. Every page works without them.
"use strict";

const live = document.querySelector("[data-live]");
const lost = document.getElementById("lost");
// A node that is frozen keeps its connections open, so it is asked.
const PROBE_MS = 4000;
let source = null;
// By section: the timer of a replacement that waits for the end of a click.
const delayed = new Map();

function showLocalTime(root) {
  for (const time of root.querySelectorAll("time[datetime]")) {
    const at = new Date(time.dateTime);
    if (isNaN(at)) continue;
    if (time.matches(".minute")) {
      time.textContent = at.toLocaleTimeString([], { timeStyle: "short" });
      continue;
    }
    const isToday = at.toDateString() === new Date().toDateString();
    time.textContent = isToday && !time.matches(".date") ? at.toLocaleTimeString() : at.toLocaleString();
  }
}

function replace({ id, html }) {
  const section = document.getElementById(id);
  if (!section) return;
  clearTimeout(delayed.get(id));
  // A click on its way would be lost.
  if (section.matches(":active")) {
    delayed.set(id, setTimeout(replace, 300, { id, html }));
    return;
  }
  const next = document.createElement("template");
  next.innerHTML = html;
  showLocalTime(next.content);
  if (next.innerHTML === section.innerHTML) return;
  const stops = () => [...section.querySelectorAll("a, button, input, select")];
  const at = stops().indexOf(document.activeElement);
  section.replaceChildren(next.content);
  stops()[at]?.focus();
}

function follow() {
  source = new EventSource("/live?of=" + encodeURIComponent(live.dataset.live));
  source.onmessage = (event) => replace(JSON.parse(event.data));
  // The token is not good any more: the page leads to the form.
  source.addEventListener("over", () => location.reload());
  // Too many different pages are followed already.
  source.addEventListener("still", stop);
  source.onerror = () => {
    probe();
    // Browsers give up on some errors; the node comes back.
    if (source.readyState === EventSource.CLOSED) {
      stop();
      setTimeout(look, 2000);
    }
  };
}

function stop() {
  source?.close();
  source = null;
}

async function probe() {
  if (document.hidden) return;
  const options = { method: "HEAD", cache: "no-store", signal: AbortSignal.timeout(PROBE_MS) };
  lost.hidden = await fetch("/script.js", options).then(() => true, () => false);
}

// A page that is not seen costs the node nothing.
function look() {
  if (document.hidden) stop();
  else if (!source) follow();
}

showLocalTime(document);
setInterval(probe, PROBE_MS);
if (live) {
  document.addEventListener("visibilitychange", look);
  look();
}

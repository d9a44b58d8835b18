// Calls to the console's server.

import { h, render } from "./dom.js";

export async function api(operation, request = {}) {
  let response;
  try {
    response = await fetch(new URL(`api/${operation}`, location.origin + location.pathname), {
      method: "POST",
      headers: { "Content-Type": "application/json", "X-Requested-With": "barnabas" },
      body: JSON.stringify(request),
    });
  } catch {
    throw new Error("The console's server cannot be reached. Is `barnabas console` still running?");
  }
  const body = await response.json().catch(() => ({ error: `HTTP ${response.status}; see the console's log.` }));
  if (!response.ok) throw new Error(body.error);
  return body;
}

/**
 * An element that shows `load(element)`, again every `everyMs` (0: once) for as long as it is on
 * the page. After an error it keeps the last content. `reload()` updates it at once.
 */
export function live(load, everyMs = 1000) {
  const [problem, content] = [h("div"), h(".stack", h(".empty", "Loading…"))];
  const element = h(".stack", problem, content);
  let [timer, latest, loaded] = [0, 0, false];
  element.reload = async () => {
    clearTimeout(timer);
    const [turn, began] = [++latest, performance.now()];
    if (!element.isConnected) return;
    if (!(document.hidden && loaded && everyMs)) {
      try {
        const children = await load(element);
        if (turn !== latest) return;
        render(content, children);
        render(problem);
        loaded = true;
      } catch (error) {
        if (turn !== latest) return;
        render(problem, h(".error", error.message));
        if (!loaded) render(content);
      }
    }
    if (everyMs) timer = setTimeout(element.reload, Math.max(100, everyMs - (performance.now() - began)));
  };
  timer = setTimeout(element.reload);
  return element;
}

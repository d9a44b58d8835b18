// Calls to the console's server.

import { h, render } from "./dom.js";

/** The name of the cluster that the page shows. It is part of the URL, so that bookmarks include it. */
export const cluster = new URLSearchParams(location.search).get("cluster");

/** A reviver for JSON.parse. It keeps an integer as text if a double would round it. */
const exactly = (_, value, context) => (Number.isInteger(value) && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source) ? context.source : value);

/**
 * Calls an operation of the API, and returns its result or throws its error. `request` is an object
 * or JSON text.
 */
export async function api(operation, request = {}) {
  let response;
  try {
    response = await fetch(new URL(`api/${operation}${cluster ? `?${new URLSearchParams({ cluster })}` : ""}`, location.origin + location.pathname), {
      method: "POST",
      headers: { "Content-Type": "application/json", "X-Requested-With": "barnabas" },
      body: typeof request === "string" ? request : JSON.stringify(request),
    });
  } catch {
    throw new Error("The console's server cannot be reached. Is `barnabas console` still running?");
  }
  const body = await response.text().then((text) => JSON.parse(text, exactly)).catch(() => ({ error: `HTTP ${response.status}; see the console's log.` }));
  if (!response.ok) throw new Error(body.error);
  return body;
}

/**
 * Returns an element that shows the result of `load(element)`. It loads again every `everyMs` while
 * it is on the page, or only once if `everyMs` is 0. After an error it keeps the last content,
 * dimmed. The element's `reload()` updates it immediately.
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
        content.classList.remove("stale");
        loaded = true;
      } catch (error) {
        if (turn !== latest) return;
        render(problem, h(".error", error.message));
        content.classList.add("stale");
        if (!loaded) render(content);
      }
    }
    if (everyMs) timer = setTimeout(element.reload, Math.max(100, everyMs - (performance.now() - began)));
  };
  timer = setTimeout(element.reload);
  return element;
}

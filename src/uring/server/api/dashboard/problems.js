// Each click on the problems badge jumps to the next section that has problems.

import { $ } from "./page.js";
import { troubledPanels } from "./panels.js";

let shown = null;

export function showNextProblem() {
  if (location.hash !== "#work") history.pushState(null, "", "#work");
  dispatchEvent(new HashChangeEvent("hashchange"));
  const cards = troubledPanels().flatMap(({ root }) => root.matches(".card") ? [root] : [...root.querySelectorAll(".card.troubled")]);
  const places = [...document.querySelectorAll("#findings details, .card")].filter((each) => !each.matches(".card") || cards.includes(each));
  shown = places[(places.indexOf(shown) + 1) % places.length] ?? $("findings");
  if (shown.matches("details")) shown.open = true;
  shown.querySelector(".fold[aria-expanded=false]")?.click();
  shown.tabIndex = -1;
  shown.focus({ preventScroll: true });
  shown.scrollIntoView({ block: "nearest" });
}

// Partitions of work: one card for each set.

import { darkScheme } from "./colors.js";
import { element, update } from "./page.js";
import { Panel } from "./panels.js";
import { PartitionCard } from "./partition_card.js";
import { accepted, look, rights } from "./requests.js";

const OPEN_AT_FIRST = 3;
let cards = new Map();

// A token with prefixes cannot list all sets, but it can read those that it names.
async function read() {
  const answer = await look("/partitions");
  const names = new Set(rights.prefixes.map((prefix) => /^partitions\/([^/]+)\/?$/.exec(prefix)?.[1]).filter(Boolean));
  if (answer.code !== 403 || !names.size) return accepted(answer);
  const answers = await Promise.all([...names].map((name) => look(`/partitions/${encodeURIComponent(name)}`)));
  return answers.filter(({ code }) => code !== 404).map(accepted);
}

function draw(data) {
  const sets = data ?? [];
  cards = new Map(sets.map(({ name }, place) => [name, cards.get(name) ?? new PartitionCard(panel, name, place < OPEN_AT_FIRST)]));
  panel.root.hidden = data ? !data.length : !panel.error;
  const absent = !data && element("section", "card", element("h3", null, "Partitions"), element("p", "empty", panel.absence));
  update(panel.root, absent, ...[...cards.values()].map((card) => card.root));
  for (const set of sets) cards.get(set.name).show(set);
  panel.problems = [...cards.values()].reduce((sum, card) => sum + card.problems, 0);
}

const panel = new Panel("partitions", 2000, read, draw);
darkScheme.addEventListener("change", () => panel.redraw());

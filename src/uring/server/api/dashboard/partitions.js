// The partitions panel, with one card per partition set.

import { darkScheme } from "./colors.js";
import { element, update } from "./page.js";
import { Panel } from "./panels.js";
import { PartitionCard } from "./partition_card.js";
import { isOfAssignment } from "./partition_states.js";
import { readSets } from "./requests.js";

const OPEN_AT_FIRST = 3;
let cards = new Map();

// An assignment's partition set starts collapsed, because the assignment already has its own card.
function draw(data) {
  const sets = (data ?? []).toSorted((one, other) => isOfAssignment(one.name) - isOfAssignment(other.name));
  cards = new Map(sets.map(({ name }, place) => [name, cards.get(name) ?? new PartitionCard(panel, name, place < OPEN_AT_FIRST && !isOfAssignment(name))]));
  panel.root.hidden = data ? !data.length : !panel.error;
  const absent = !data && element("section", "card", element("h3", null, "Partitions"), element("p", "empty", panel.absence));
  update(panel.root, absent, ...[...cards.values()].map((card) => card.root));
  for (const set of sets) cards.get(set.name).show(set);
  panel.problems = [...cards.values()].reduce((sum, card) => sum + card.problems, 0);
}

const panel = new Panel("partitions", 2000, () => readSets("partitions"), draw);
darkScheme.addEventListener("change", () => panel.redraw());

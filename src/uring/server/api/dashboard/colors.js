// Colors for workers and load levels. None is red, because red is reserved for problems.

export const darkScheme = matchMedia("(prefers-color-scheme: dark)");

// Adjacent colors also differ in lightness, so that color-blind users can tell them apart.
const OWNERS = ["#3274bc", "#f0b445", "#2f9e83", "#c98bc0", "#8cc7ee", "#6a5fc1", "#a9cf73", "#9a7b4f", "#1f5a78", "#e9d9a0"];
const GOLDEN_ANGLE = 137.508;
const HUES = { first: 45, count: 255 };
const LOADS = {
  light: ["#e9f1f7", "#cfe3f0", "#acd0e6", "#83b7db", "#5b9bcd", "#417bbb", "#3a59a3", "#373a84", "#2a1c5c"],
  dark: ["#223044", "#223f5d", "#224f73", "#21688c", "#26849b", "#3ba29f", "#6fbe98", "#b3d68f", "#f6ec9b"],
};

export function ownerColor(slot) {
  if (slot < OWNERS.length) return OWNERS[slot];
  return `hsl(${Math.round(HUES.first + slot * GOLDEN_ANGLE % HUES.count)} 48% ${[46, 58, 70][slot % 3]}%)`;
}

// Returns the load colors for the current theme, from the lowest load to the highest.
export const loadColors = () => darkScheme.matches ? LOADS.dark : LOADS.light;

// Returns black or white, whichever is more readable on the given #rrggbb background.
export function inkOn(color) {
  const [red, green, blue] = [1, 3, 5].map((start) => (parseInt(color.slice(start, start + 2), 16) / 255) ** 2.2);
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue > 0.2 ? "#0b1016" : "#ffffff";
}

// Assigns each name a color that stays the same as other names are added and removed.
export class Palette {
  #slots = new Map();

  keep(names) {
    const wanted = new Set(names);
    for (const name of this.#slots.keys()) if (!wanted.has(name)) this.#slots.delete(name);
    const taken = new Set(this.#slots.values());
    let slot = 0;
    for (const name of names.filter((each) => !this.#slots.has(each))) {
      while (taken.has(slot)) slot += 1;
      taken.add(slot);
      this.#slots.set(name, slot);
    }
  }

  slotOf(name) {
    return this.#slots.get(name);
  }

  colorOf(name) {
    return this.#slots.has(name) ? ownerColor(this.#slots.get(name)) : "var(--away)";
  }
}

// Pretty-prints a job's data and tracebacks.

import { counted } from "./formats.js";
import { element, having } from "./page.js";

const TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g;
const DEPTH_MAX = 20;
const FRAME = /^([ |]*)File "(.*?)", line .*\n(?:\1 +\S.*\n)*/gm;
const LIBRARY = /[\\/](?:site|dist)-packages[\\/]|^<frozen |[\\/]lib[\\/](?:python|pypy)3[.\d]*t?[\\/]|\\Lib\\|[\\/]uring[\\/]client[\\/]/;
const INSTALLED_PACKAGE = /^.*[\\/](?:site|dist)-packages[\\/][^\\/]+[\\/]/;

const block = (text) => element("pre", null, text);

export function folded(title, content, isOpen) {
  return content && having(element("details", null, element("summary", null, title), content), { "data-key": title, open: isOpen ? "" : null });
}

// Indents the JSON text without parsing it, because JSON.parse would round large numbers.
export function dataBlock(text) {
  let depth = 0;
  const lineBreak = (step) => {
    depth = Math.max(0, depth + step);
    return `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  };
  return text && text !== "null" && block(text.replace(TOKEN, (token) => {
    if (token === "{" || token === "[") return token + lineBreak(1);
    if (token === "}" || token === "]") return lineBreak(-1) + token;
    if (token === ",") return token + lineBreak(0);
    return token === ":" ? ": " : token.trim();
  }));
}

// Filters library frames out of a traceback. The application may itself be installed like a library, so the
// package of the first frame, which is the job's function, counts as application code.
function withoutLibraries(text) {
  const frames = [...text.matchAll(FRAME)];
  const ownPackage = frames[0]?.[2].match(INSTALLED_PACKAGE)?.[0];
  const isOwn = (path) => !LIBRARY.test(path) || (ownPackage && path.startsWith(ownPackage));
  const runs = [];
  for (const { 0: whole, 1: indent, 2: path, index } of frames.slice(1)) {
    if (isOwn(path)) continue;
    if (runs.at(-1)?.end !== index) runs.push({ start: index, indent, count: 0 });
    runs.at(-1).end = index + whole.length;
    runs.at(-1).count += 1;
  }
  const omit = (rest, { start, end, indent, count }) => `${rest.slice(0, start)}${indent}[${counted(count, "frame")} of libraries]\n${rest.slice(end)}`;
  return runs.reduceRight(omit, text);
}

export function tracebackBlock(text) {
  if (!text) return null;
  const own = withoutLibraries(text);
  return element("div", null, block(own), own !== text && folded("With the frames of libraries", block(text)));
}

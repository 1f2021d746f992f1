// This tab's token. It is in sessionStorage, so it is discarded when the tab is closed.
//
// Whenever the token changes, the page is loaded again. So no panel has to forget what it has read, or to
// expect replies to an earlier token.

// What copying from a chat or a terminal adds: spaces, line breaks and invisible characters.
const PADDING = /[\s\p{Default_Ignorable_Code_Point}]/gu;
// Anything else is no token, and a browser or a proxy may refuse to send it in a header.
const SENDABLE = /^[!-~]{1,256}$/;
const MALFORMED = "the token is wrong: copy all of it, without quotes or other text";
let isEnding = false;

export const token = () => sessionStorage.getItem("token");

// Returns why the text cannot be a token, or "".
function store(text) {
  const bare = text.replace(PADDING, "");
  sessionStorage.removeItem("token");
  if (!SENDABLE.test(bare)) return MALFORMED;
  sessionStorage.setItem("token", bare);
  return "";
}

// Checks the stored token. Returns why it or the previous page's token was refused, or "".
export function resumeSession() {
  const refusal = sessionStorage.getItem("refusal") ?? "";
  sessionStorage.removeItem("refusal");
  return token() === null ? refusal : store(token());
}

function reload() {
  isEnding = true;
  // The browser keeps showing this page until the node responds.
  document.body = Object.assign(document.createElement("body"), { textContent: "Loading …" });
  location.reload();
}

// Signs in with the text, or returns why it cannot be a token.
export function beginSession(text) {
  const refusal = store(text);
  if (!refusal) reload();
  return refusal;
}

// Discards the token and everything that the page has read. The next page shows the refusal.
export function endSession(refusal = "") {
  if (isEnding) return;
  sessionStorage.removeItem("token");
  sessionStorage.setItem("refusal", refusal);
  reload();
}

// The browser's Back button can revive a page whose token was discarded meanwhile.
addEventListener("pageshow", ({ persisted }) => persisted && reload());

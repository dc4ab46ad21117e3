// Buttons that change something. A press counts only if it was meant for this button, as it is now.
//
// A dev cluster makes the changes, and a server that allows actions. Any other page offers the command to copy.

import { cluster } from "./cluster.js";
import { Dialog, openDialog } from "./dialog.js";
import { element, redraw, useEffect, useRef, useState } from "./dom.js";
import { printable } from "./format.js";
import { SETTLE_MS, announce, isBusy } from "./outcomes.js";

export const isDev = () => cluster.members.some((member) => member.faults);
export const canAct = () => isDev() || Boolean(cluster.actor);

/** Where the pointer was last, and the action button that the user has moved it to. */
let aim = { x: -1, y: -1, button: null };

function trackAim({ target, clientX: x, clientY: y }) {
  const button = target.closest("button[data-action]");
  const box = button?.getBoundingClientRect();
  // If the previous position is inside the button too, the button has come to the pointer, and the hand only trembles.
  const hasStayed = box && aim.x >= box.left && aim.x <= box.right && aim.y >= box.top && aim.y <= box.bottom;
  aim = { x, y, button: hasStayed ? aim.button ?? button : button };
}

function forgetAim() {
  aim.button = null;
}

/** Installs the guards that cover all buttons. */
export function guardPresses() {
  addEventListener("pointermove", trackAim);
  // The user has moved the page, and so expects another button under the pointer.
  for (const event of ["wheel", "popstate"]) addEventListener(event, forgetAim, { passive: true });
  // The second click of a double click, or a repeat of a held key, may land on a button that the first has uncovered.
  // If the first has closed a dialog, the second was not meant for a row or a link either.
  let beganInDialog = false;
  function ignoreRepeat(event) {
    const isRepeat = event.type === "click" ? event.detail > 1 : event.repeat && event.key === "Enter";
    if (!isRepeat) beganInDialog = Boolean(event.target.closest("dialog"));
    if (!isRepeat || !(beganInDialog || event.target.closest("button, input"))) return;
    event.preventDefault();
    event.stopPropagation();
  }
  for (const event of ["click", "keydown"]) addEventListener(event, ignoreRepeat, { capture: true });
}

/**
 * A button that acts on `subject`, such as a job. `meaning` is what the press depends on, such as the job's state; by default the
 * title. The parent's key must change with the subject, so that the focus never passes from one subject to another.
 */
export const actionButton = (properties) => element(ActionButton, properties);

function ActionButton({ subject, title, meaning = title, text, kind = "", disabled = false, act }) {
  const settledMeaning = useRef(meaning);
  useEffect(() => {
    if (meaning === settledMeaning.current) return;
    settledMeaning.current = null;
    const timer = setTimeout(() => {
      settledMeaning.current = meaning;
      redraw();
    }, SETTLE_MS);
    return () => clearTimeout(timer);
  }, [meaning]);
  const hasChanged = meaning !== settledMeaning.current;

  function onClick({ currentTarget, pointerType }) {
    if (isBusy(subject)) return;
    // A job that has left the list and come back has a new element, and is still the one that the user aims at.
    const isAimedAt = !aim.button || aim.button === currentTarget || aim.button.dataset.action === subject + title;
    const hasMoved = pointerType === "mouse" && !isAimedAt;
    if (hasMoved) forgetAim();
    if (!hasMoved && !hasChanged) return act();
    announce("refusal", { text: "The page changed just before you pressed, so nothing was done. Look again, and repeat it.", tone: "warning" });
  }
  // `aria-disabled` keeps the focus on the button, which `disabled` would drop.
  return element(`button.${kind}`, { onClick, disabled, "data-action": subject + title, "aria-label": title, "aria-disabled": isBusy(subject) || hasChanged }, text);
}

/** Quotes a word for bash and zsh. Names are untrusted, so what is invisible, or an escape in some shell, is written as bytes. */
function quote(word) {
  if (/^[\w./:-][\w./:=-]*$/.test(word)) return word;
  if (printable(word) === word && !word.includes("\\")) return `'${word.replaceAll("'", `'"'"'`)}'`;
  return `$'${[...new TextEncoder().encode(word)].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("")}'`;
}

/** Shows the command of `synod` with these words, for the user to run. */
export function offerCommand(title, words) {
  const { command } = cluster.reference ?? cluster.members.find((member) => member.command);
  openDialog(CommandDialog, { title, command: [...command, ...words].map(String).map(quote).join(" ") });
}

function CommandDialog({ title, command, onClose }) {
  const [label, setLabel] = useState("Copy");
  const onClick = () => navigator.clipboard.writeText(command).then(() => "Copied", () => "Select the text to copy it").then(setLabel);
  return element(Dialog, { title, onClose, button: element("button.primary", { onClick }, label) },
    element("p.note", {}, "This page is read-only. Run this in a terminal:"), element("pre", {}, command));
}

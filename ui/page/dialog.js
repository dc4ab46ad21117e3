// Modal dialogs, and the one way to ask before an action.

import { element, redraw, useEffect, useRef, useState } from "./dom.js";

/** @type {{ component: Function, properties: object } | null} */
let opened = null;

/** The dialog that `openDialog` has opened, if any. */
export const openedDialog = () => opened && element(opened.component, opened.properties);

/**
 * Shows a dialog that outlives the button which has opened it. A dialog with data from the log is instead rendered by its view, so
 * that it closes when the data is removed.
 * @param {Function} component It gets the property `onClose`.
 * @param {object} properties
 */
export function openDialog(component, properties = {}) {
  opened = { component, properties: { ...properties, onClose: closeDialog } };
  redraw();
}

export function closeDialog() {
  opened = null;
  redraw();
}

/**
 * The focus begins on the first input, or else on the button that closes the dialog: a stray Enter must do no harm.
 * @param {{ title: string, closeLabel?: string, button?: unknown, onClose: () => void, children: unknown }} properties
 */
export function Dialog({ title, closeLabel = "Close", button, onClose, children }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => {
    const shown = dialog.current;
    shown?.showModal();
    /** @type {HTMLElement | null | undefined} */ (shown?.querySelector("input, .close"))?.focus();
    // Closing returns the focus to where it was.
    return () => shown?.close();
  }, []);
  return element("dialog.card", { ref: dialog, "aria-label": title, onClose },
    element("header", {}, element("h2", {}, title)),
    children,
    element("footer.buttons", {}, element("button.close", { onClick: onClose }, closeLabel), button));
}

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} text What will happen.
 * @property {string} label The text of the button that acts. It names the objects and their number.
 * @property {boolean} isFinal Whether the action cannot be undone.
 * @property {() => void} [act] Without it, the button is disabled.
 */

/**
 * Asks before an action. If the action must first find its objects, `complete` does that while the dialog shows `question`, and
 * returns the question about those objects.
 * @param {Question} question
 * @param {(signal: AbortSignal, report: (text: string) => void) => Promise<Question>} [complete]
 */
export const confirmAction = (question, complete) => openDialog(Confirmation, { question, complete });

/** @param {{ question: Question, complete?: Parameters<typeof confirmAction>[1], onClose: () => void }} properties */
function Confirmation({ question, complete, onClose }) {
  const [{ title, text, label, isFinal, act }, setQuestion] = useState(question);
  useEffect(() => {
    const closing = new AbortController();
    /** @param {string} progress */
    const report = (progress) => setQuestion({ ...question, text: progress });
    setQuestion(question);
    complete?.(closing.signal, report).then(
      (completed) => closing.signal.aborted || setQuestion(completed),
      (error) => closing.signal.aborted || report(`Nothing was changed: ${error.message}`),
    );
    return () => closing.abort();
  }, [question]);
  function onClick() {
    onClose();
    act?.();
  }
  const button = element(isFinal ? "button.confirm.destructive" : "button.confirm.primary", { onClick, disabled: !act }, label);
  return element(Dialog, { title, closeLabel: "Go back", button, onClose }, element("p.question", {}, text));
}

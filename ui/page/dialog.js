// Modal dialogs, and the one way to ask before an action.

import { element, redraw, useEffect, useRef } from "./dom.js";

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
  function onClose() {
    opened = null;
    redraw();
  }
  opened = { component, properties: { ...properties, onClose } };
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
 * @property {() => void} act
 */

/** @param {Question} question */
export const confirmAction = (question) => openDialog(Confirmation, question);

/** @param {Question & { onClose: () => void }} properties */
function Confirmation({ title, text, label, isFinal, act, onClose }) {
  function onClick() {
    onClose();
    act();
  }
  const button = element(isFinal ? "button.confirm.destructive" : "button.confirm.primary", { onClick }, label);
  return element(Dialog, { title, closeLabel: "Go back", button, onClose }, element("p.question", {}, text));
}

// The form that appends a test entry to a dev cluster.

import { cluster, isCurrent, write } from "./cluster.js";
import { Dialog, openDialog } from "./dialog.js";
import { element, notice, redraw, useEffect, useState } from "./dom.js";
import { cleanInput, count } from "./format.js";
import { announce, describeFailure } from "./outcomes.js";
import { refreshViews } from "./polling.js";

const EMPTY = { type: "", tags: "", payload: "" };
const FIELDS = [["type", "Type", "order-placed"], ["tags", "Tags, separated by spaces", "order:17 customer:4"], ["payload", "Payload", '{"total": 25}']];

/** The form's text. It outlives the dialog until the entry is appended, so that the user can try again later. */
let draft = EMPTY;
let isSending = false;
/**
 * The idempotency key of each entry whose append is not confirmed. With the same key, another attempt cannot append it twice.
 * @type {Map<string, string>}
 */
const keys = new Map();

export const showAppendForm = () => openDialog(AppendForm);

async function appendDraft() {
  const entry = { text: draft.payload, type: cleanInput(draft.type) || undefined, tags: draft.tags.split(/\s/).map(cleanInput).filter(Boolean) };
  const content = JSON.stringify(entry);
  const key = keys.get(content) ?? crypto.randomUUID();
  keys.set(content, key);
  const { first_index: index, duplicate } = await write(cluster.logId, "v1/entries", {}, { entries: [entry], key: { text: key } });
  keys.delete(content);
  draft = EMPTY;
  return duplicate ? `The earlier attempt had appended entry ${count(index)}. Nothing was added now.` : `Appended entry ${count(index)}.`;
}

/** @param {{ onClose: () => void }} properties */
function AppendForm({ onClose }) {
  const [problem, setProblem] = useState("");
  const hasQuorum = isCurrent();
  useEffect(() => {
    if (hasQuorum && problem) setProblem("The cluster has a leader again. Press Append once more: the entry will not be appended twice.");
  }, [hasQuorum]);

  /** @param {SubmitEvent} event */
  async function onSubmit(event) {
    event.preventDefault();
    if (isSending) return;
    isSending = true;
    setProblem("");
    const update = announce("append", { text: "Append an entry…", tone: "", isRunning: true });
    try {
      update({ text: await appendDraft(), tone: "good" });
      onClose();
      refreshViews();
    } catch (thrown) {
      const error = /** @type {Error & { isUnknown?: boolean }} */ (thrown);
      setProblem(`${describeFailure(error)}${error.isUnknown ? " It is safe to press Append again." : ""}`);
      update({ text: `Append an entry. ${describeFailure(error)}`, tone: "bad" });
    }
    isSending = false;
    redraw();
  }

  /** @param {string[]} field */
  const input = ([name, label, placeholder]) =>
    element("label.label", {}, label, element("input", {
      placeholder, value: draft[name], readOnly: isSending,
      onInput: ({ target }) => {
        draft = { ...draft, [name]: target.value };
      },
    }));
  const button = element("button.primary", { form: "new-entry", "aria-disabled": isSending }, isSending ? "Appending…" : "Append");
  return element(Dialog, { title: "Append a test entry", button, onClose },
    element("form", { id: "new-entry", onSubmit }, FIELDS.map(input)), element("div", { role: "alert" }, problem && notice(problem)));
}

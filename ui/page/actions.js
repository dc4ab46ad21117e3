// Changes to the log. A dev cluster makes them, and a server that allows actions; any other page offers the command to copy.

import { postToMember } from "./api.js";
import { cluster } from "./cluster.js";
import { element, notice, render } from "./dom.js";
import { printable } from "./format.js";

export const isDev = () => cluster.members.some((member) => member.faults);
const canAct = () => isDev() || Boolean(cluster.actor);

/** Quotes a word for bash and zsh. Names are untrusted, so what is invisible, or an escape in some shell, is written as bytes. */
function quote(word) {
  if (/^[\w./:-][\w./:=-]*$/.test(word)) return word;
  if (printable(word) === word && !word.includes("\\")) return `'${word.replaceAll("'", `'"'"'`)}'`;
  return `$'${[...new TextEncoder().encode(word)].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("")}'`;
}

export function showDialog(title, content, button) {
  const close = element("button", { onclick: () => dialog.close() }, "Close");
  const dialog = element("dialog.card", { "aria-label": title, onclose: () => dialog.remove() },
    element("header", {}, element("h2", {}, title)), content, element("footer.buttons", {}, button, close));
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

function offerCommand(title, subcommand, logId, operands) {
  const words = [...cluster.reference.command, ...subcommand, `--log-id=${logId}`, "--", ...operands];
  const command = words.map(String).map(quote).join(" ");
  const onclick = async ({ target }) =>
    render(target, await navigator.clipboard.writeText(command).then(() => "Copied", () => "Select the text to copy it"));
  showDialog(title, [element("p.note", {}, "This page is read-only. Run this in a terminal:"), element("pre", {}, command)],
    element("button.primary", { onclick }, "Copy"));
}

/** `verb` is the subcommand of `synod queue`, and by default also the end of the request's path. */
const QUEUE_ACTIONS = {
  retry: { label: "Retry", verb: "retry" },
  runNow: { label: "Run now", verb: "retry", describe: (job) => `Run ${job} now` },
  cancel: { label: "Cancel", verb: "cancel", isFinal: true },
  retryAllDead: { label: "Retry", verb: "retry", all: true },
  cancelAllDead: { label: "Cancel", verb: "cancel", all: true, isFinal: true },
  pause: { label: "Pause", verb: "pause", path: "update", paused: true },
  resume: { label: "Resume", verb: "resume", path: "update", paused: false },
};

/** Asks before an action on many jobs. */
function confirmAction(title, question, label, act) {
  const onclick = () => {
    dialog.close();
    act();
  };
  const dialog = showDialog(title, element("p.question", {}, question), element("button.primary", { onclick }, label));
}

/**
 * A button that acts on a queue, on its job at `index`, or on a list of them. It acts only in the log `logId`: after a restore, the
 * same index is another job.
 */
export function queueButton(action, { logId, queue, index }, onChange) {
  const { label, verb, path = verb, paused, all, isFinal, describe } = QUEUE_ACTIONS[action];
  const isBulk = all || Array.isArray(index);
  let subject = index ? `job ${index}` : "the queue";
  if (isBulk) subject = all ? "all dead letters" : `the ${index.length} on this page`;
  const title = describe?.(subject) ?? `${label} ${subject}`;
  async function act() {
    try {
      if (!cluster.reference) throw new Error("No member responds.");
      if (!canAct()) return offerCommand(title, ["queue", verb, ...(all ? ["--all-dead"] : [])], logId, [queue, index ?? []].flat());
      await postToMember(cluster.reference.source, logId, `queues/${encodeURIComponent(queue)}/${path}`, { indexes: index, paused, all_dead: all });
      onChange();
    } catch (error) {
      showDialog(title, notice(error.message));
    }
  }
  const question = `These jobs of the queue "${printable(queue)}" will ${isFinal ? "never run. This cannot be undone" : "run again"}.`;
  const onclick = isBulk && canAct() ? () => confirmAction(title, question, label, act) : act;
  const text = isBulk ? `${title}…` : `${label}${canAct() ? "" : "…"}`;
  return element(`button.${isFinal ? "danger" : ""}`, { onclick, "aria-label": title }, text);
}

export function showAppendForm() {
  const [type, tags, payload] = ["order-placed", "order:17 customer:4", '{"total": 25}'].map((placeholder) => element("input", { placeholder }));
  const fields = [["Type", type], ["Tags, separated by spaces", tags], ["Payload", payload]];
  const problem = element("div", { role: "alert" });
  const button = element("button.primary", { form: "new-entry" }, "Append");
  async function onsubmit(event) {
    event.preventDefault();
    button.disabled = true;
    try {
      if (!cluster.reference) throw new Error("No member responds.");
      const entry = { text: payload.value, type: type.value || undefined, tags: tags.value.split(" ").filter(Boolean) };
      await postToMember(cluster.reference.source, cluster.logId, "entries", {}, { entries: [entry] });
      dialog.close();
    } catch (error) {
      render(problem, notice(error.message));
      button.disabled = false;
    }
  }
  const form = element("form", { id: "new-entry", onsubmit }, fields.map((field) => element("label.label", {}, field)));
  const dialog = showDialog("Append a test entry", [form, problem], button);
}

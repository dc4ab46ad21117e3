/** The position of a state machine that stores its own state. */
import * as validate from "./validate.js";

/** How far a state machine has come. Store it in the same transaction as its state. */
export interface Position {
  /** The log that the index belongs to. */
  logId: string;
  /** Every match up to this index is in the state. */
  index: number;
}

export function validatePosition(value: unknown, name: string): Position {
  if (!validate.isRecord(value)) throw validate.wrongType(name, "{ logId, index }", value);
  return { logId: validate.string(value["logId"], `${name}.logId`), index: validate.integer(value["index"], `${name}.index`) };
}

#!/usr/bin/env node
/** The command `synod` of a released package: it runs the program for this platform. */
import { spawn } from "node:child_process";
import { constants } from "node:os";
import { bundledServer } from "./server.js";

const program = bundledServer();
if (program === undefined) {
  console.error(`synod: this package has no program for ${process.platform}-${process.arch}: build it from source`);
  process.exit(1);
}
const env = { ...process.env, SYNOD_DEV_EXIT_WITH_PARENT: "true" };
const child = spawn(program, process.argv.slice(2), { env, stdio: "inherit" });
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(signal, () => child.kill(signal));
child.on("exit", (code, signal) => process.exit(signal ? 128 + constants.signals[signal] : code));

/** The program `synod` that a released package contains. */
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";

/** Its path; undefined if the package has none for this platform. */
export function bundledServer(): string | undefined {
  const platform = `${process.platform}-${process.arch === "x64" ? "amd64" : process.arch}`;
  const path = fileURLToPath(new URL(`../server/${platform}/synod`, import.meta.url));
  return existsSync(path) ? path : undefined;
}

// Adds the web UI's vendored npm packages, which Cargo does not know, to the CycloneDX SBOM on standard input.

import { readFileSync } from "node:fs";
import { json } from "node:stream/consumers";

const packages = JSON.parse(readFileSync(new URL("../../ui/vendor.json", import.meta.url)));
const sbom = await json(process.stdin);
const ui = sbom.components.find((component) => component.name === "synod-ui");
if (!ui) throw new Error("The SBOM has no component synod-ui.");
for (const { name, version, license, integrity } of packages) {
  const purl = `pkg:npm/${name}@${version}`;
  const hashes = [{ alg: "SHA-512", content: Buffer.from(integrity.replace("sha512-", ""), "base64").toString("hex") }];
  sbom.components.push({ type: "library", "bom-ref": purl, name, version, scope: "required", hashes, licenses: [{ expression: license }], purl });
  sbom.dependencies.find(({ ref }) => ref === ui["bom-ref"]).dependsOn.push(purl);
  sbom.dependencies.push({ ref: purl });
}
console.log(JSON.stringify(sbom, null, 2));

// Builds the UI into the Python package. The output depends only on the source and package-lock.json.
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

const outdir = process.argv[2] ?? "../gateways/ui/static";

rmSync(outdir, { recursive: true, force: true });
await build({
  entryPoints: { app: "src/main.tsx" },
  outdir,
  bundle: true,
  minify: true,
  lineLimit: 400,
  format: "esm",
  target: ["chrome123", "firefox120", "safari17.5"],
  legalComments: "none",
  banner: { js: "/* Generated from ui/ by `make ui`. Third-party licenses: licenses.txt */" },
});
cpSync("public", outdir, { recursive: true });

const { dependencies } = JSON.parse(readFileSync("package.json", "utf8"));
const licenses = Object.entries(dependencies).map(([name, version]) => {
  const file = name === "lossless-json" ? "LICENSE.md" : "LICENSE";
  return `${name} ${version}\n\n${readFileSync(`node_modules/${name}/${file}`, "utf8").trim()}\n`;
});
writeFileSync(`${outdir}/licenses.txt`, licenses.join("\n\n"));

// Builds the UI into the Python package. The output depends only on the source and package-lock.json.
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

const outdir = process.argv[2] ?? "../gateways/ui/static";

rmSync(outdir, { recursive: true, force: true });
await build({
  entryPoints: { app: "src/main.tsx", login: "src/login.tsx" },
  outdir,
  bundle: true,
  loader: { ".svg": "dataurl" },
  minify: true,
  lineLimit: 400,
  format: "esm",
  target: ["chrome123", "firefox120", "safari17.5"],
  legalComments: "none",
  banner: { js: "/* Generated from ui/ by `make ui`. Third-party licenses: licenses.txt */" },
});
cpSync("public", outdir, { recursive: true });

// The OIDC provider's page is one file, because another node may have the UI disabled, or run another version.
function inline(name) {
  const text = readFileSync(`${outdir}/${name}`, "utf8");
  rmSync(`${outdir}/${name}`);
  return text;
}
const loginPage = readFileSync("public/index.html", "utf8")
  .replace("/ui/assets/icon.svg", `data:image/svg+xml;base64,${readFileSync("public/icon.svg", "base64")}`)
  .replace(/<link rel="stylesheet".*/, () => `<style>${inline("login.css")}</style>`)
  .replace(/<script .*/, () => `<script type="module">${inline("login.js")}</script>`);
writeFileSync(`${outdir}/login.html`, loginPage);

const { dependencies } = JSON.parse(readFileSync("package.json", "utf8"));
const licenses = Object.entries(dependencies).map(([name, version]) => {
  const file = name === "lossless-json" ? "LICENSE.md" : "LICENSE";
  return `${name} ${version}\n\n${readFileSync(`node_modules/${name}/${file}`, "utf8").trim()}\n`;
});
writeFileSync(`${outdir}/licenses.txt`, licenses.join("\n\n"));

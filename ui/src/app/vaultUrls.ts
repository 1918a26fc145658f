/** Keeps bookmarks of Vault's UI working. */
import { currentLocation, href, navigate } from "./router";

function translate(path: string): string {
  const list = /^\/vault\/secrets(?:-engines)?\/([^/]+)\/(?:kv\/)?list(?:\/(.*?))?\/?$/.exec(path);
  if (list) return `/secrets/${list[1]}/${list[2] ? `${list[2]}/` : ""}`;
  const secret = /^\/vault\/secrets(?:-engines)?\/([^/]+)\/(?:show\/(.+)|kv\/([^/]+))/.exec(path);
  return secret ? `/secrets/${secret[1]}/${secret[2] ?? secret[3]}` : "/";
}

export function redirectVaultUrl(): void {
  const { path, query } = currentLocation.value;
  if (!/^\/vault(\/|$)/.test(path) || path.endsWith("/oidc/callback")) return;
  const decoded = translate(path).replace(
    /(%[0-9a-f]{2})+/gi,
    (text) => new URLSearchParams(`t=${text}`).get("t") ?? "",
  );
  navigate(href(decoded, { with: query.get("with") ?? undefined }), { replace: true });
}

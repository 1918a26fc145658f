/** Maps the address bar to screens. Paths here are relative to /ui; the namespace is the `namespace` parameter. */
import { type AnchorHTMLAttributes, type ComponentType, createContext } from "preact";
import { useContext, useLayoutEffect } from "preact/hooks";
import { Store, useStore } from "../lib/store";

const BASE = "/ui";

export type Params = Record<string, string>;
export type Query = Record<string, string | number | boolean | undefined>;

export interface Route {
  /** Literal segments, `:name` for one segment, and a final `*name` for the rest, which may be empty. */
  pattern: string;
  component: ComponentType<{ params: Params }>;
  /** Whether the screen also opens without a token and on a sealed node. */
  public?: boolean;
  /** Whether a public screen keeps its state when a session starts or ends. */
  outlivesSession?: boolean;
  /** Whether the screen keeps its state when only its parameters change. */
  keepMounted?: boolean;
}

export interface Location {
  /** Percent-encoded. */
  path: string;
  query: URLSearchParams;
}

function readLocation(): Location {
  return { path: location.pathname.slice(BASE.length) || "/", query: new URLSearchParams(location.search) };
}

export const currentLocation = new Store(readLocation());
export const useLocation = (): Location => useStore(currentLocation);

const PROVIDER_PAGE = /^\/ui\/vault\/(?:(.+)\/)?identity\/oidc\/provider\/([^/]+)\/(authorize|logout)$/;

/** Parse the address of an OIDC provider's login or logout page, which has its namespace in the path. */
export function parseProviderPage(url: string): { namespace: string; provider: string; action: string } | undefined {
  const [, namespace = "", provider, action] = PROVIDER_PAGE.exec(url.split("?")[0] ?? "") ?? [];
  if (!provider || !action) return undefined;
  return { namespace: decodeURIComponent(namespace), provider: decodeURIComponent(provider), action };
}

/** Return the selected namespace without a trailing slash; "" is the root namespace. */
export function currentNamespace(): string {
  const { path, query } = currentLocation.value;
  return (parseProviderPage(BASE + path)?.namespace ?? query.get("namespace") ?? "").replace(/^\/+|\/+$/g, "");
}

/** Return the selected namespace for use in a sentence. */
export function describeNamespace(): string {
  return currentNamespace() ? `the namespace ${currentNamespace()}` : "the root namespace";
}

export function encodePath(path: string): string {
  return path.split("/").map(encodeURIComponent).join("/");
}

/** Return the URL of a screen in the selected namespace. `path` is not encoded; empty parameters are omitted. */
export function href(path: string, query: Query = {}): string {
  const search = new URLSearchParams();
  const parameters: Query = { namespace: currentNamespace(), ...query };
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== undefined && value !== "" && value !== false) search.set(name, String(value));
  }
  return BASE + encodePath(path) + (search.size ? `?${search}` : "");
}

let unsavedForms = 0;
let shownUrl = location.href;

export const hasUnsavedChanges = (): boolean => unsavedForms > 0;

export function confirmLeaving(): boolean {
  return unsavedForms === 0 || window.confirm("Leave this page and discard your unsaved changes or results?");
}

/** The number of unsaved forms and results in the enclosing dialog. */
export const UnsavedInDialog = createContext({ count: 0 });

/** Ask before the user leaves the page or closes the dialog while `unsaved` is true. `navigate` itself never asks. */
export function useUnsavedWarning(unsaved: boolean): void {
  const inDialog = useContext(UnsavedInDialog);
  useLayoutEffect(() => {
    if (!unsaved) return;
    unsavedForms++;
    inDialog.count++;
    return () => {
      unsavedForms--;
      inDialog.count--;
    };
  }, [unsaved]);
}

function publishLocation(): void {
  shownUrl = location.href;
  currentLocation.set(readLocation());
}

/** Go to a URL from `href`. */
export function navigate(url: string, { replace = false } = {}): void {
  history[replace ? "replaceState" : "pushState"](null, "", url);
  publishLocation();
}

/** Change query parameters of the current screen, without a new history entry by default. */
export function setQuery(changes: Query, { replace = true } = {}): void {
  const { path, query } = currentLocation.value;
  navigate(href(decodeURIComponent(path), { ...Object.fromEntries(query), ...changes }), { replace });
}

addEventListener("popstate", () => (confirmLeaving() ? publishLocation() : history.pushState(null, "", shownUrl)));
addEventListener("beforeunload", (event) => {
  if (unsavedForms) event.preventDefault();
});

type LinkProps = { to: string; query?: Query } & Pick<
  AnchorHTMLAttributes<HTMLAnchorElement>,
  "class" | "children" | "title" | "aria-label" | "aria-current"
>;

/** A link to a screen. `to` is not encoded. */
export function Link({ to, query, ...attributes }: LinkProps) {
  const url = href(to, query);
  const follow = (event: MouseEvent) => {
    if (event.button || event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    if (confirmLeaving()) navigate(url);
  };
  return <a {...attributes} href={url} onClick={follow} />;
}

/** Return the first route that matches an encoded path, with its decoded parameters. */
export function matchRoute(routes: Route[], path: string): { route: Route; params: Params } | undefined {
  let segments: string[];
  try {
    segments = path.split("/").map(decodeURIComponent);
  } catch {
    return undefined;
  }
  for (const route of routes) {
    const params = matchPattern(route.pattern.split("/"), segments);
    if (params) return { route, params };
  }
  return undefined;
}

function matchPattern(parts: string[], segments: string[]): Params | undefined {
  const params: Params = {};
  for (const [index, part] of parts.entries()) {
    const segment = segments[index];
    if (part.startsWith("*")) return { ...params, [part.slice(1)]: segments.slice(index).join("/") };
    if (part.startsWith(":") && segment) params[part.slice(1)] = segment;
    else if (part !== segment) return undefined;
  }
  return segments.slice(parts.length).join("/") === "" ? params : undefined;
}

import type { IconNode } from "lucide";
import type { Route } from "./router";

export const GROUPS = ["Start", "Secrets", "Access", "Operations"] as const;

/** An entry of the navigation, with the screens under it. */
export interface Section {
  title: string;
  icon: IconNode;
  group: (typeof GROUPS)[number];
  /** The first screen. The entry is highlighted for every path under it. */
  path: string;
  routes: Route[];
  /** Other words by which the search finds it. */
  keywords?: string;
  /** Further screens that the search offers. */
  pages?: Pick<Section, "title" | "icon" | "path" | "keywords">[];
  /** API path prefixes. The entry is hidden if the token's policies grant nothing under any of them. */
  needs?: string[];
}

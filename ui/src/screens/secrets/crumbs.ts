import type { Crumb } from "../../components";
import { type Item, nameOf, parentOf, urlOf } from "./kv";

/** Return the title of an item's page. */
export const titleOf = ({ mount, path }: Item): string => (path ? nameOf(path) : mount.path);

/** Return links to the folders above an item and, with `inclusive`, to the item. */
export function crumbsOf(item: Item, inclusive = false): Crumb[] {
  const above = item.path
    ? crumbsOf({ ...item, path: parentOf(item.path) }, true)
    : [{ label: "Secrets", to: "/secrets" }];
  return inclusive ? [...above, { label: titleOf(item).replace(/\/$/, ""), to: urlOf(item) }] : above;
}

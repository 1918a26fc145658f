import type { ComponentChildren } from "preact";
import { type Needs, useAllows, useGrantedUnder } from "../api/access";

interface AllowedProps {
  path: string;
  /** The default is "update". */
  needs?: Needs;
  children: ComponentChildren;
}

/** Shows an action unless the token is known to lack the capabilities that it needs on an API path. */
export function Allowed({ path, needs = [["update"]], namespace, children }: AllowedProps & { namespace?: string }) {
  return useAllows(path, namespace)(needs) ? children : null;
}

/** The same for an action on a name that the user has yet to choose. `path` ends in "/". */
export function AllowedUnder({ path, needs = [["create", "update"]], children }: AllowedProps) {
  return useGrantedUnder()(path, needs) ? children : null;
}

import { Link } from "../../app/router";
import { Alert } from "../../components";
import { fullPath, type Item, urlOf, withoutRoute } from "./kv";

/** For a path at which nothing was found, or that an import creates: links to the short path if it looks like an API path. */
export function ShortPathHint({ item }: { item: Item }) {
  const meant = withoutRoute(item);
  if (!meant) return null;
  return (
    <Alert>
      Only API and policy paths include {item.path.split("/")[0]}/. Unless that is a folder, use{" "}
      <Link to={urlOf(meant)}>{fullPath(meant)}</Link>.
    </Alert>
  );
}

import { SearchX } from "lucide";
import { Empty, Page, Toasts } from "../components";
import { currentNamespace, matchRoute, useLocation } from "./router";
import { Shell } from "./Shell";
import { sections } from "./sections";

const routes = sections.flatMap((section) => section.routes);

export function App() {
  const { path } = useLocation();
  const match = matchRoute(routes, path);
  return (
    <>
      <Shell sections={sections}>
        {match ? (
          <match.route.component key={`${currentNamespace()} ${path}`} params={match.params} />
        ) : (
          <Page title="Page not found">
            <Empty icon={SearchX} title="No page has this address" />
          </Page>
        )}
      </Shell>
      <Toasts />
    </>
  );
}

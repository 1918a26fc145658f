/** The entry point of the OIDC provider's pages. They have the UI's login and none of its other screens. */
import "./styles/theme.css";
import "./styles/base.css";
import "./styles/components.css";
import "./styles/layout.css";
import { render } from "preact";
import { parseProviderPage } from "./app/router";
import { Alert } from "./components";
import { EntryPage } from "./screens/entry/EntryPage";
import { returnToProviderPage } from "./screens/entry/oidc";
import { Authorize } from "./screens/provider/Authorize";
import { Logout } from "./screens/provider/Logout";

function ProviderPage() {
  const action = parseProviderPage(location.pathname)?.action;
  if (action === "authorize") return <Authorize />;
  if (action === "logout") return <Logout />;
  return (
    <EntryPage title="Cannot log in">
      <Alert tone="danger">This login was not started in this tab. Return to the application and log in again.</Alert>
    </EntryPage>
  );
}

if (!returnToProviderPage()) render(<ProviderPage />, document.getElementById("app") as HTMLElement);

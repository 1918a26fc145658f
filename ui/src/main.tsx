import "./styles/theme.css";
import "./styles/base.css";
import "./styles/components.css";
import "./styles/layout.css";
import { render } from "preact";
import { App } from "./app/App";
import { watchSession } from "./app/lifecycle";
import { watchSeal } from "./app/seal";
import { redirectVaultUrl } from "./app/vaultUrls";
import { returnToProviderPage } from "./screens/entry/oidc";

if (!returnToProviderPage()) {
  redirectVaultUrl();
  watchSeal();
  watchSession();
  render(<App />, document.getElementById("app") as HTMLElement);
}

import "./styles/theme.css";
import "./styles/base.css";
import "./styles/components.css";
import "./styles/layout.css";
import { render } from "preact";
import { App } from "./app/App";

render(<App />, document.getElementById("app") as HTMLElement);

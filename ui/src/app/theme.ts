/** The color theme: the system's, unless the user chose one. */
import { Store } from "../lib/store";

const KEY = "holdfast.theme";
const systemDark = matchMedia("(prefers-color-scheme: dark)");

function readTheme(): "light" | "dark" {
  const chosen = localStorage.getItem(KEY);
  if (chosen === "light" || chosen === "dark") return chosen;
  return systemDark.matches ? "dark" : "light";
}

export const theme = new Store(readTheme());

function applyTheme(): void {
  theme.set(readTheme());
  document.documentElement.dataset.theme = theme.value;
}

/** Switch themes. Switching back to the system's theme follows the system again. */
export function toggleTheme(): void {
  const dark = theme.value === "light";
  if (dark === systemDark.matches) localStorage.removeItem(KEY);
  else localStorage.setItem(KEY, dark ? "dark" : "light");
  applyTheme();
}

systemDark.addEventListener("change", applyTheme);
applyTheme();

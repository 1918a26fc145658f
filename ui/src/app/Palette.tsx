/** Ctrl-K: go to any page, or to a secret in any mount. */
import { CornerDownLeft, Database, KeyRound, Search } from "lucide";
import { useLayoutEffect, useState } from "preact/hooks";
import { readGrants } from "../api/access";
import { useQuery } from "../api/query";
import { Button, Dialog } from "../components";
import { type Choice, Picker } from "../components/Picker";
import { searchRoots } from "../screens/secrets/granted";
import { listMounts, screenOf, storesSecrets } from "../screens/secrets/kv";
import { useSearch } from "../screens/secrets/search";
import { confirmLeaving, href, navigate } from "./router";
import type { Section } from "./section";

const SECRETS_MAX = 20;

export function PaletteButton({ sections }: { sections: Section[] }) {
  const [open, setOpen] = useState(false);
  useLayoutEffect(() => {
    const handleKey = (event: KeyboardEvent) => {
      if (document.querySelector("dialog[open]")) return;
      const typing = event.target instanceof Element && event.target.matches("input, textarea, select");
      const filter = document.querySelector<HTMLElement>("main input[type=search]");
      if (event.key === "k" && (event.ctrlKey || event.metaKey)) setOpen(true);
      else if (event.key === "/" && !typing) filter ? filter.focus() : setOpen(true);
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", handleKey);
    return () => removeEventListener("keydown", handleKey);
  }, []);
  return (
    <span class="palette-button">
      <Button variant="ghost" icon={Search} onClick={() => setOpen(true)}>
        <span class="wide-only grow">Search secrets and pages</span>
        <kbd class="wide-only">{/Mac/.test(navigator.userAgent) ? "⌘K" : "Ctrl K"}</kbd>
      </Button>
      {open && <Palette sections={sections} onClose={() => setOpen(false)} />}
    </span>
  );
}

function Palette({ sections, onClose }: { sections: Section[]; onClose: () => void }) {
  const [text, setText] = useState("");
  const typed = text.trim();
  const mounts = useQuery(listMounts, []).data ?? [];
  const grants = useQuery(readGrants, []).data ?? [];
  const roots = mounts.filter((mount) => mount.type === "kv").flatMap((mount) => searchRoots(mount, grants));
  const search = useSearch(roots, typed, SECRETS_MAX);

  const goTo = (path: string) => () => {
    onClose();
    if (confirmLeaving()) navigate(href(path));
  };
  const places: Choice[] = [
    ...sections
      .flatMap((section) => [section, ...(section.pages ?? [])])
      .map(({ title, icon, path }) => ({ label: title, icon, note: "Page", choose: goTo(path) })),
    ...mounts.map((mount) => ({ label: mount.path, icon: Database, note: "Mount", choose: goTo(screenOf(mount)) })),
  ];
  const choices = places.filter(({ label }) => label.toLowerCase().includes(typed.toLowerCase())).slice(0, 30);
  if (mounts.some((mount) => storesSecrets(mount) && typed.startsWith(mount.path) && typed !== mount.path)) {
    choices.push({ label: typed, icon: CornerDownLeft, note: "Open this path", choose: goTo(`/secrets/${typed}`) });
  }
  for (const { path } of search.matches.slice(0, SECRETS_MAX)) {
    choices.push({ label: path, icon: KeyRound, note: "Secret", choose: goTo(`/secrets/${path}`) });
  }
  const skipped = search.failures.map(({ root }) => root).join(", ");
  const status = search.running
    ? "Searching…"
    : search.more
      ? "More secrets may match. Add a word to narrow the search."
      : skipped && `Could not search ${skipped}.`;
  return (
    <Dialog title="Search" onClose={onClose}>
      <Picker label="Secret, mount or page" text={text} onText={setText} choices={choices} status={status} />
    </Dialog>
  );
}

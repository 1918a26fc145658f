/** Ctrl-K: go to any page, or to a secret in any mount. */
import { CornerDownLeft, Database, KeyRound, Search, UserPlus, Users } from "lucide";
import { useLayoutEffect, useState } from "preact/hooks";
import { readGrants } from "../api/access";
import { useQuery } from "../api/query";
import { Button, Dialog } from "../components";
import { type Choice, Picker } from "../components/Picker";
import { matchesFilter } from "../lib/text";
import { useMounts } from "../screens/mounts/mounts";
import { searchRoots } from "../screens/secrets/granted";
import { listMounts, screenOf, storesSecrets } from "../screens/secrets/kv";
import { useSearch } from "../screens/secrets/search";
import { confirmLeaving, href, navigate, type Query } from "./router";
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
  const userMounts = useMounts("auth").data?.filter(({ type }) => type === "userpass") ?? [];
  const grants = useQuery(readGrants, []).data ?? [];
  const roots = mounts.filter((mount) => mount.type === "kv").flatMap((mount) => searchRoots(mount, grants));
  const search = useSearch(roots, typed, SECRETS_MAX);

  const goTo = (path: string, query?: Query) => () => {
    onClose();
    if (confirmLeaving()) navigate(href(path, query));
  };
  const places: (Choice & { keywords?: string })[] = [
    ...sections
      .flatMap((section) => [section, ...(section.pages ?? [])])
      .map(({ title, icon, path, keywords }) => ({ label: title, icon, keywords, note: "Page", choose: goTo(path) })),
    ...userMounts.flatMap(({ name }) => {
      const path = `/auth-methods/${name}`;
      const note = `auth/${name}/`;
      return [
        { label: "Users", icon: Users, note, choose: goTo(path, { view: "users" }) },
        { label: "Add a user", icon: UserPlus, note, choose: goTo(path, { view: "users", action: "create" }) },
      ];
    }),
    ...mounts.map((mount) => ({ label: mount.path, icon: Database, note: "Mount", choose: goTo(screenOf(mount)) })),
  ];
  const named = places.filter(({ label }) => matchesFilter(typed, label));
  const related = places.filter(({ keywords = "" }) => matchesFilter(typed, keywords));
  const choices: Choice[] = [...new Set([...named, ...related])].slice(0, 30);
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

import { Boxes, ChevronsUpDown, CornerDownLeft } from "lucide";
import { useState } from "preact/hooks";
import { api, messageOf } from "../api/client";
import { useQuery } from "../api/query";
import { Button, Dialog, Icon } from "../components";
import { type Choice, Picker } from "../components/Picker";
import { confirmLeaving, currentNamespace, href, navigate } from "./router";
import { session } from "./session";

const SHOWN_MAX = 50;

export function NamespaceButton() {
  const [open, setOpen] = useState(false);
  const name = currentNamespace() || "root";
  return (
    <>
      <Button icon={Boxes} label={`Namespace: ${name}`} onClick={() => setOpen(true)}>
        <span class="truncate">{name}</span>
        <Icon icon={ChevronsUpDown} />
      </Button>
      {open && <NamespaceDialog onClose={() => setOpen(false)} />}
    </>
  );
}

function NamespaceDialog({ onClose }: { onClose: () => void }) {
  const [text, setText] = useState("");
  const home = session.value?.namespace ?? "";
  const query = useQuery(
    (signal) => api.read<{ keys: string[] }>("sys/internal/ui/namespaces", { namespace: home, signal }),
    [],
  );
  const known = (query.data?.keys ?? [""]).map((key) => `${home}/${key}`.replace(/^\/|\/$/g, ""));
  const typed = text.trim().replace(/^\/+|\/+$/g, "");
  const choiceOf = (namespace: string): Choice => ({
    label: namespace || "root",
    icon: Boxes,
    note: namespace === currentNamespace() ? "Current" : undefined,
    choose() {
      onClose();
      if (confirmLeaving()) navigate(href("/", { namespace }));
    },
  });
  const choices = known
    .map(choiceOf)
    .filter(({ label }) => label.toLowerCase().includes(typed.toLowerCase()))
    .slice(0, SHOWN_MAX);
  if (typed && !choices.length)
    choices.push({ ...choiceOf(typed), icon: CornerDownLeft, note: "Not listed; open anyway" });
  return (
    <Dialog title="Switch namespace" onClose={onClose}>
      <Picker
        label="Find a namespace"
        text={text}
        onText={setText}
        choices={choices}
        status={query.error ? messageOf(query.error) : query.loading ? "Loading…" : ""}
      />
    </Dialog>
  );
}

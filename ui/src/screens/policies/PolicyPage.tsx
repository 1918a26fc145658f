/** Shows, creates and edits one ACL policy. */
import { Activity, Copy, Trash2 } from "lucide";
import { useEffect, useState } from "preact/hooks";
import { api, detailsOf, hasStatus, messageOf, type Options } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { deleteShown, ifAbsent, ifUnchanged, Outdated, observe } from "../../api/shown";
import { href, navigate, type Params, useLocation, useUnsavedWarning } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  Empty,
  Form,
  LinkButton,
  Page,
  TextField,
  toast,
} from "../../components";
import { announceSaved, save } from "../generated/ObjectForm";
import { Impact } from "./Impact";
import { PolicyEditor, type Problem } from "./PolicyEditor";

const CRUMBS = [{ label: "Policies", to: "/policies" }];
const VALIDATE_AFTER_MS = 500;

const TEMPLATE = `# Read the secrets of one application.
path "secret/data/my-app/*" {
  capabilities = ["read"]
}

path "secret/metadata/my-app/*" {
  capabilities = ["list", "read"]
}
`;

const pathOf = (name: string) => `sys/policies/acl/${name}`;

interface Stored {
  policy: string;
}

const readPolicy = (name: string, signal?: AbortSignal) =>
  observe<Stored>(pathOf(name), { fields: ["policy"], signal });

/** Validate a draft after a pause in typing. A token that may not validate sees the errors when it saves. */
function useProblems(text: string, enabled: boolean): Problem[] {
  const [result, setResult] = useState<{ text: string; problems: Problem[] }>();
  const [available, setAvailable] = useState(!useSession()?.limitedUses);
  useEffect(() => {
    if (!enabled || !available) return;
    const controller = new AbortController();
    const validate = async () => {
      try {
        const options = { signal: controller.signal };
        const { problems } = await api.write<{ problems: Problem[] }>("sys/policy-validate", { policy: text }, options);
        setResult({ text, problems });
      } catch (error) {
        if (hasStatus(error, 403) || hasStatus(error, 404)) setAvailable(false);
      }
    };
    const timer = setTimeout(validate, VALIDATE_AFTER_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [text, enabled, available]);
  return result?.text === text ? result.problems : [];
}

function problemOf(error: unknown): Problem | undefined {
  const { line, column = 0 } = detailsOf(error);
  return line
    ? { severity: "error", line: Number(line), column: Number(column), message: messageOf(error) }
    : undefined;
}

export function NewPolicy() {
  const source = useLocation().query.get("from");
  const initial = useQuery(async (signal) => (source ? readPolicy(source, signal) : { policy: TEMPLATE }), [source]);
  return (
    <Page title="Create policy" crumbs={CRUMBS}>
      <Async query={initial}>{(stored) => <PolicyForm stored={stored} editable />}</Async>
    </Page>
  );
}

export function PolicyPage({ params: { name = "" } }: { params: Params }) {
  const path = pathOf(name);
  const policy = useQuery((signal) => readPolicy(name, signal), [name]);
  const [later, setLater] = useState<{ name: string; stored: Stored }>();
  const shown = later?.name === name ? later.stored : policy.data;
  const readAgain = async () => setLater({ name, stored: await readPolicy(name) });
  const can = useCapabilities([path]);
  const [previewingDeletion, setPreviewingDeletion] = useState(false);
  const builtIn = ["default", "root", "response-wrapping"].includes(name);
  const remove = async (shown: Stored) => {
    await deleteShown(path, shown);
    toast(`Deleted the policy ${name}`);
    navigate(href("/policies"));
  };
  const actions = shown && (
    <>
      <LinkButton icon={Copy} to="/policies/new" query={{ from: name }}>
        Duplicate
      </LinkButton>
      {!builtIn && can(path, "delete") && (
        <ConfirmButton
          action="Delete"
          icon={Trash2}
          question={`Delete the policy ${name}?`}
          typed={name}
          onConfirm={() => remove(shown)}
        >
          <p>Every token, entity and role with this policy loses its rules at once, including its deny rules.</p>
          {previewingDeletion ? (
            <Impact name={name} policy="" compact />
          ) : (
            <div>
              <Button icon={Activity} onClick={() => setPreviewingDeletion(true)}>
                Preview the effect
              </Button>
            </div>
          )}
        </ConfirmButton>
      )}
    </>
  );
  return (
    <Page title={name} crumbs={CRUMBS} badges={builtIn && <Badge>built in</Badge>} actions={actions}>
      <Async query={policy}>
        {(stored) =>
          name === "root" ? (
            <Card>
              <Empty title="The root policy allows everything">It has no rules and cannot be changed.</Empty>
            </Card>
          ) : (
            <PolicyForm
              key={name}
              name={name}
              stored={shown ?? stored}
              onOutdated={readAgain}
              editable={name !== "response-wrapping" && can(path, "update")}
            />
          )
        }
      </Async>
    </Page>
  );
}

interface FormProps {
  /** Without a name, the form creates a policy from the text of `stored`. */
  name?: string;
  stored: Stored;
  /** Called when `stored` must be read again. The draft stays. */
  onOutdated?: () => Promise<void>;
  editable: boolean;
}

function PolicyForm({ name, stored, onOutdated, editable }: FormProps) {
  const [newName, setNewName] = useState("");
  const saved = stored.policy;
  const [text, setText] = useState(saved);
  const [rejected, setRejected] = useState<Problem>();
  const [previewed, setPreviewed] = useState<string>();
  const [markedLine, setMarkedLine] = useState(Number(useLocation().query.get("line")));
  const changed = text !== saved;
  const validated = useProblems(text, changed);
  useUnsavedWarning(changed);
  const problems = validated.length || !rejected ? validated : [rejected];
  const target = name ?? newName.trim().toLowerCase();

  const submit = async () => {
    const path = pathOf(target);
    const write = (options: Options) => save(path, { policy: text }, options);
    try {
      announceSaved(`Saved the policy ${target}`, await (name ? ifUnchanged(stored, write) : ifAbsent(path, write)));
    } catch (error) {
      if (error instanceof Outdated && error.difference === "deleted") {
        throw new Error("This policy was deleted while you were editing it. Copy your text to create it again.");
      }
      if (error instanceof Outdated && name) {
        await onOutdated?.();
        throw new Error(
          "Somebody changed this policy after you opened it. Save again to overwrite that change, or discard your changes to see it.",
        );
      }
      const problem = problemOf(error);
      setRejected(problem);
      throw problem ? new Error("The policy was not saved, because it has an error.") : error;
    }
    setPreviewed(undefined);
    if (name) await onOutdated?.();
    else navigate(href(`/policies/view/${target}`));
  };
  const edit = (value: string) => {
    setText(value);
    setRejected(undefined);
    setPreviewed(undefined);
    setMarkedLine(0);
  };

  if (!editable) return <PolicyEditor value={text} markedLine={markedLine} />;
  const actions = name && (
    <>
      <Button icon={Activity} disabled={!changed} onClick={() => setPreviewed(text)}>
        Preview the effect
      </Button>
      {changed && <Button onClick={() => edit(saved)}>Discard changes</Button>}
    </>
  );
  return (
    <>
      <Form onSubmit={submit} submitLabel={name ? "Save" : "Create"} disabled={!!name && !changed} actions={actions}>
        {!name && <TextField required autoFocus label="Name" value={newName} onChange={setNewName} />}
        <PolicyEditor value={text} onChange={edit} problems={problems} markedLine={markedLine} />
      </Form>
      {previewed !== undefined && <Impact name={target} policy={previewed} onSelectLine={setMarkedLine} />}
    </>
  );
}

/** Shows, creates and edits one ACL policy. */
import { Activity, Copy, Trash2 } from "lucide";
import { useEffect, useState } from "preact/hooks";
import { api, detailsOf, hasStatus, messageOf } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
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
import { announceSaved, readStored, requireAbsent, save } from "../generated/ObjectForm";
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

const readPolicy = async (name: string, signal?: AbortSignal) =>
  (await api.read<{ policy: string }>(pathOf(name), { signal })).policy;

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
  const initial = useQuery(async (signal) => (source ? readPolicy(source, signal) : TEMPLATE), [source]);
  return (
    <Page title="Create policy" crumbs={CRUMBS}>
      <Async query={initial}>{(text) => <PolicyForm initial={text} editable />}</Async>
    </Page>
  );
}

export function PolicyPage({ params: { name = "" } }: { params: Params }) {
  const path = pathOf(name);
  const policy = useQuery((signal) => readPolicy(name, signal), [name]);
  const can = useCapabilities([path]);
  const [previewingDeletion, setPreviewingDeletion] = useState(false);
  const builtIn = ["default", "root", "response-wrapping"].includes(name);
  const remove = async () => {
    await api.delete(path);
    toast(`Deleted the policy ${name}`);
    navigate(href("/policies"));
  };
  const actions = policy.data && (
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
          onConfirm={remove}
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
        {(text) =>
          name === "root" ? (
            <Card>
              <Empty title="The root policy allows everything">It has no rules and cannot be changed.</Empty>
            </Card>
          ) : (
            <PolicyForm name={name} initial={text} editable={name !== "response-wrapping" && can(path, "update")} />
          )
        }
      </Async>
    </Page>
  );
}

function PolicyForm({ name, initial, editable }: { name?: string; initial: string; editable: boolean }) {
  const [newName, setNewName] = useState("");
  const [saved, setSaved] = useState(initial);
  const [text, setText] = useState(initial);
  const [rejected, setRejected] = useState<Problem>();
  const [previewed, setPreviewed] = useState<string>();
  const [markedLine, setMarkedLine] = useState(Number(useLocation().query.get("line")));
  const changed = text !== saved;
  const validated = useProblems(text, changed);
  useUnsavedWarning(changed);
  const problems = validated.length || !rejected ? validated : [rejected];
  const target = name ?? newName.trim().toLowerCase();

  /** The API has no check-and-set for policies, so compare before writing. */
  const requireUnchanged = async () => {
    const current = String((await readStored(pathOf(target)))?.policy ?? "");
    if (current === saved) return;
    setSaved(current);
    throw new Error(
      "Somebody changed or deleted this policy after you opened it. Save again to overwrite that change, or discard your changes to see it.",
    );
  };
  const submit = async () => {
    await (name ? requireUnchanged() : requireAbsent(pathOf(target)));
    try {
      announceSaved(`Saved the policy ${target}`, await save(pathOf(target), { policy: text }));
    } catch (error) {
      const problem = problemOf(error);
      setRejected(problem);
      throw problem ? new Error("The policy was not saved, because it has an error.") : error;
    }
    setSaved(text);
    setPreviewed(undefined);
    if (!name) navigate(href(`/policies/view/${target}`));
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

/** Encrypts, decrypts, signs and verifies text. The API takes base64, and this form does the conversion. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import {
  Alert,
  Card,
  Checkbox,
  CodeBlock,
  Details,
  Form,
  MaskedValue,
  Segmented,
  TextArea,
  TextField,
} from "../../components";
import { decodeBase64, encodeBase64 } from "../../lib/text";

/** For each action: the label of its input, the parameter that takes the input, and the field of the result. */
const ACTIONS = {
  Encrypt: ["Plaintext", "plaintext", "ciphertext"],
  Decrypt: ["Ciphertext", "ciphertext", "plaintext"],
  Rewrap: ["Ciphertext", "ciphertext", "ciphertext"],
  Sign: ["Message", "input", "signature"],
  Verify: ["Message", "input", "valid"],
  HMAC: ["Message", "input", "hmac"],
} as const;

export type Action = keyof typeof ACTIONS;

interface KeyProps {
  mount: string;
  name: string;
  /** Whether the key needs a context. Undefined if that is not known. */
  derived?: boolean;
}

export function KeyActions({ actions, ...key }: KeyProps & { actions: Action[] }) {
  const [chosen, setAction] = useState<Action>();
  const action = actions.find((one) => one === chosen) ?? actions[0] ?? "HMAC";
  return (
    <Card
      title={`Use ${key.name}`}
      actions={<Segmented label="Action" options={actions} value={action} onChange={setAction} />}
    >
      <ActionForm key={action} action={action} {...key} />
    </Card>
  );
}

function renderResult(field: string, value: string | boolean | undefined): ComponentChildren {
  if (field === "valid")
    return <Alert tone={value ? "success" : "danger"}>The signature is {value ? "valid" : "not valid"}.</Alert>;
  if (field !== "plaintext") return <CodeBlock label={field} text={String(value)} />;
  const text = decodeBase64(String(value));
  const label = text === undefined ? "Plaintext, in base64" : "Plaintext";
  return (
    <Details items={[[label, <MaskedValue key={String(value)} label="plaintext" value={text ?? String(value)} />]]} />
  );
}

function ActionForm({ mount, name, derived, action }: KeyProps & { action: Action }) {
  const [label, parameter, field] = ACTIONS[action];
  const [input, setInput] = useState("");
  const [isBase64, setIsBase64] = useState(false);
  const [signature, setSignature] = useState("");
  const [context, setContext] = useState("");
  const [result, setResult] = useState<ComponentChildren>();
  const takesText = parameter !== "ciphertext";
  const submit = async () => {
    setResult(undefined);
    const data = await api.write<Record<string, string | boolean>>(`${mount}/${action.toLowerCase()}/${name}`, {
      [parameter]: takesText && !isBase64 ? encodeBase64(input) : input.trim(),
      signature: signature.trim() || undefined,
      context: context ? encodeBase64(context) : undefined,
    });
    setResult(renderResult(field, data[field]));
  };
  const editing =
    <T,>(set: (value: T) => void) =>
    (value: T) => {
      set(value);
      setResult(undefined); // the result belongs to the previous input
    };
  return (
    <>
      <Form
        onSubmit={submit}
        submitLabel={action === "HMAC" ? "Compute the HMAC" : `${action} the ${label.toLowerCase()}`}
      >
        <TextArea required mono rows={3} label={label} value={input} onChange={editing(setInput)} />
        {takesText && <Checkbox label="The input is already base64" value={isBase64} onChange={editing(setIsBase64)} />}
        {action === "Verify" && (
          <TextField required mono label="Signature" value={signature} onChange={editing(setSignature)} />
        )}
        {derived !== false && action !== "HMAC" && (
          <TextField
            required={derived}
            label="Context"
            hint="For a derived key: the text that selects the subkey."
            value={context}
            onChange={editing(setContext)}
          />
        )}
      </Form>
      <section aria-label="Result" aria-live="polite" hidden={!result}>
        {result}
      </section>
    </>
  );
}

import { useState } from "preact/hooks";
import { type Options, request } from "../../api/client";
import { ifAbsent, ifUnchanged } from "../../api/shown";
import { confirmLeaving, useUnsavedWarning } from "../../app/router";
import { Card, Checkbox, Form, Select, TextArea, TextField } from "../../components";
import { readLines } from "../../lib/text";
import { announceSaved, type Saved } from "../generated/ObjectForm";
import { FORMATS, open, pathOf, type Subscription } from "./subscriptions";

interface FormProps {
  /** The subscription to edit. Without it, the form creates one. */
  stored?: Subscription;
  onSecret: (secret: string) => void;
}

/** An edit sends only what the user changed, so it keeps the owner. */
export function SubscriptionForm({ stored, onSecret }: FormProps) {
  const [initial] = useState({
    name: stored?.name ?? "",
    url: "",
    authorization: "",
    removesAuthorization: false,
    format: stored?.format ?? ("standard" as const),
    types: stored?.types.join("\n") ?? "",
    paths: stored?.paths.join("\n") ?? "",
    ca_cert: stored?.ca_cert ?? "",
  });
  const [values, setValues] = useState(initial);
  type Name = keyof typeof initial;
  const changed = (name: Name) => values[name] !== initial[name];
  const unsaved = (Object.keys(initial) as Name[]).some(changed);
  useUnsavedWarning(unsaved);
  const field = <N extends Name>(name: N) => ({
    value: values[name],
    onChange: (value: (typeof initial)[N]) => setValues({ ...values, [name]: value }),
  });

  const submit = async () => {
    const name = values.name.trim();
    const path = pathOf(name);
    const body = {
      url: values.url.trim() || undefined,
      authorization: values.removesAuthorization ? undefined : values.authorization.trim() || undefined,
      remove_authorization: values.removesAuthorization || undefined,
      format: changed("format") ? values.format : undefined,
      types: changed("types") ? readLines(values.types) : undefined,
      paths: changed("paths") ? readLines(values.paths) : undefined,
      ca_cert: changed("ca_cert") ? values.ca_cert : undefined,
    };
    const write = (options: Options) => request<Saved>("POST", path, { ...options, body });
    const response = await (stored ? ifUnchanged(stored, write) : ifAbsent(path, write));
    announceSaved(`Saved ${name}`, response);
    const secret = response.data?.signing_secret;
    if (typeof secret === "string") onSecret(secret);
    open(name);
  };
  return (
    <Card title={stored ? `Edit ${stored.name}` : "New subscription"}>
      <Form
        onSubmit={submit}
        submitLabel={stored ? "Save" : "Create"}
        disabled={!unsaved}
        respondsOnce={!stored}
        onCancel={() => confirmLeaving() && open(initial.name)}
      >
        {!stored && <TextField label="Name" required autoFocus {...field("name")} />}
        <div class="masked-input">
          <TextArea
            label="Receiver's URL"
            hint={
              stored
                ? "Leave empty to keep the stored URL. Entering one makes you the owner."
                : "An HTTPS URL on an allowed host. It cannot be read later. Messages name only what you may see."
            }
            mono
            rows={1}
            required={!stored || changed("ca_cert") || changed("authorization") || values.removesAuthorization}
            {...field("url")}
          />
        </div>
        <div class="masked-input">
          <TextArea
            label="Authorization header"
            hint={
              stored?.has_authorization
                ? "Leave empty to keep the stored value, which is dropped if the host changes. A change needs the URL again."
                : "Optional, such as Bearer TOKEN. It cannot be read later."
            }
            mono
            rows={1}
            disabled={values.removesAuthorization}
            {...field("authorization")}
          />
        </div>
        {stored?.has_authorization && <Checkbox label="Remove the header" {...field("removesAuthorization")} />}
        <Select
          label="Format"
          options={(["standard", "slack"] as const).map((value) => ({ value, label: FORMATS[value] }))}
          {...field("format")}
        />
        <div class="grid">
          <TextArea
            label="Types"
            hint="One per line. * selects the types of KV and attention. Name the others, as in database/* or expiry/*."
            mono
            rows={3}
            {...field("types")}
          />
          <TextArea
            label="Paths"
            hint="One per line, such as secret/shop/*. Enter * for all."
            mono
            rows={3}
            {...field("paths")}
          />
        </div>
        <TextArea
          label="Receiver's CA"
          hint="PEM certificates, if the system's CAs do not cover the receiver. A change needs the URL again."
          mono
          rows={3}
          {...field("ca_cert")}
        />
      </Form>
    </Card>
  );
}

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Link } from "../../app/router";
import { Form, Select, TextArea, TextField } from "../../components";
import { type Input, problemOf, readValues, textOf, type Values } from "./inputs";

interface InputFormProps {
  inputs: Input[];
  entered: Values;
  onChange: (update: (entered: Values) => Values) => void;
  submitLabel: string;
  /** Called only with valid values. */
  onSubmit: (values: Values) => Promise<void>;
  children?: ComponentChildren;
}

export function InputForm({ inputs, entered, onChange, submitLabel, onSubmit, children }: InputFormProps) {
  const [submitted, setSubmitted] = useState(false);
  const submit = () => {
    setSubmitted(true);
    return onSubmit(readValues(inputs, entered));
  };
  const renderInput = (input: Input) => {
    const { name, label, kind, options, remedy, optional } = input;
    const field = {
      label,
      hint: optional && !options ? `Optional. ${input.hint ?? ""}` : input.hint,
      required: !optional,
      value: textOf(input, entered),
      error: submitted ? problemOf(input, entered) : undefined,
      onChange: (text: string) => onChange((before) => ({ ...before, [name]: text })),
    };
    if (options) {
      const hint = remedy && !options.length ? <Link to={remedy.to}>{remedy.label}</Link> : field.hint;
      return <Select key={name} {...field} options={options} hint={hint} />;
    }
    if (kind === "pem") return <TextArea key={name} {...field} mono />;
    if (kind === "secret") return <TextField key={name} {...field} type="password" autocomplete="new-password" />;
    return <TextField key={name} {...field} />;
  };
  return (
    <Form onSubmit={submit} submitLabel={submitLabel}>
      {inputs.length > 0 && <div class="field-grid">{inputs.filter(({ hidden }) => !hidden).map(renderInput)}</div>}
      {children}
    </Form>
  );
}

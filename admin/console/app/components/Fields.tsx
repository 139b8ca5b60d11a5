import type { InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";
import { t } from "../text/sentences";
import { Prose } from "./Text";

/** A signal, or anything else with a value that can be set. */
interface Model<T> {
  value: T;
}

type FieldProps = { label: string; hint?: string; model?: Model<string> } & InputHTMLAttributes<HTMLInputElement>;

export function Field({ label, hint, model, ...input }: FieldProps) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input
        id={id}
        required
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        aria-describedby={hint && `${id}-hint`}
        value={model?.value}
        onInput={(event) => model && (model.value = event.currentTarget.value)}
        {...input}
      />
      {hint && (
        <small id={`${id}-hint`}>
          <Prose of={hint} />
        </small>
      )}
    </div>
  );
}

/** Holds its form back until the name has been typed. */
export function TypedConfirmation({ name }: { name: string }) {
  return <Field label={t("type_to_confirm", { name })} pattern={name.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")} />;
}

interface ChoiceProps<T> {
  label: string;
  model: Model<T>;
  options: [value: T, text: string][];
  /** The empty value does not count as a choice. */
  required?: boolean;
}

export function Choice<T extends string>({ label, model, options, required }: ChoiceProps<T>) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select
        id={id}
        required={required}
        value={model.value}
        onChange={(event) => (model.value = event.currentTarget.value as T)}
      >
        {options.map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
    </div>
  );
}

export function Tick(input: InputHTMLAttributes<HTMLInputElement>) {
  return <input type="checkbox" {...input} />;
}

export function Filter({ model, label = t("filter") }: { model: Model<string>; label?: string }) {
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={model.value}
      onInput={(event) => (model.value = event.currentTarget.value)}
    />
  );
}

export function matches(name: string, filter: Model<string>): boolean {
  return name.toLowerCase().includes(filter.value.trim().toLowerCase());
}

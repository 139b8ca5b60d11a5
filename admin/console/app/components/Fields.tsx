import type { ComponentChildren, HTMLInputTypeAttribute, InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";
import { t } from "../text/sentences";
import { Prose } from "./Text";

/** A signal, or anything else with a value that can be set. */
interface Model<T> {
  value: T;
}

/** Preact's type has a variant for each kind of input. These components set the attributes that tell them apart. */
type InputAttributes = Omit<InputHTMLAttributes<HTMLInputElement>, "type" | "role" | "list">;

type FieldProps = {
  label: string;
  hint?: string;
  model?: Model<string>;
  /** Values to offer. Others can still be typed. */
  suggestions?: string[];
  type?: HTMLInputTypeAttribute;
} & InputAttributes;

export function Field({ label, hint, model, suggestions, ...input }: FieldProps) {
  const id = useId();
  const attributes = { list: suggestions && `${id}-list`, ...input };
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
        {...(attributes as InputHTMLAttributes<HTMLInputElement>)}
      />
      {suggestions && (
        <datalist id={`${id}-list`}>
          {suggestions.map((value) => (
            <option key={value} value={value} />
          ))}
        </datalist>
      )}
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

export function Tick(input: InputAttributes) {
  return <input type="checkbox" {...input} />;
}

export function Switch({ label, model }: { label: string; model: Model<boolean> }) {
  return (
    <label>
      <Tick checked={model.value} onChange={() => (model.value = !model.value)} /> {label}
    </label>
  );
}

/** A secret of another system. The browser must not fill in the console's own. */
export function SecretField(field: FieldProps) {
  return <Field {...field} type="password" autocomplete="new-password" />;
}

/** Certificates in PEM, which need their line breaks. */
export function CertificatesField({ model }: { model: Model<string> }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{t("certificates")}</label>
      <textarea
        id={id}
        rows={3}
        spellcheck={false}
        placeholder="-----BEGIN CERTIFICATE-----"
        value={model.value}
        onInput={(event) => (model.value = event.currentTarget.value)}
      />
    </div>
  );
}

/** Folds away the fields that few people need. */
export function MoreFields({ children }: { children: ComponentChildren }) {
  return (
    <details class="more">
      <summary>{t("more_settings")}</summary>
      <div class="stack">{children}</div>
    </details>
  );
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

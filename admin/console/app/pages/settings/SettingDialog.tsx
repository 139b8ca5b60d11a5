import { useSignal } from "@preact/signals";
import type { Tree } from "../../api/xml";
import { ChangeDialog } from "../../components/Dialog";
import { Choice, Field, Tick, TypedConfirmation } from "../../components/Fields";
import { Name } from "../../components/Text";
import { useQuery } from "../../state/query";
import { hasSentence, t } from "../../text/sentences";
import { commandOf, save, type Shown } from "./change";
import { applies, edited, unknownParts, words, type FormField } from "./form";
import { LOCK } from "./protection";

/** The form for `before`, or for a new rule. */
export function SettingDialog({ shown, before }: { shown: Shown; before?: Tree }) {
  const { setting, target } = shown;
  const item = before ?? setting.rules?.blank ?? setting.blank;
  const values = useSignal(setting.fields.map((field) => field.get(item) || field.initial || firstChoice(field)));
  const change = { before, after: edited(setting, item, values.value) };
  const model = (index: number) => ({
    get value() {
      return values.value[index] ?? "";
    },
    set value(value) {
      values.value = values.value.with(index, value);
    },
  });
  return (
    <ChangeDialog
      title={t(setting.name)}
      consequence={t(`${setting.name}.about`)}
      command={commandOf(shown, change)}
      confirm={t("save")}
      run={() => save(shown, change)}
    >
      <div class={setting.fields.length > 5 ? "columns wide" : "stack"}>
        {setting.fields.map(
          (field, index) =>
            applies(setting, values.value, index) && <Input key={field.label} field={field} model={model(index)} />,
        )}
      </div>
      {unknownParts(setting, change.after).length > 0 && <small>{t("settings.kept")}</small>}
      {setting === LOCK && <TypedConfirmation name={target.bucket} />}
    </ChangeDialog>
  );
}

export function optionName(value: string): string {
  return hasSentence(`option.${value}`) ? t(`option.${value}`) : value;
}

function firstChoice({ isRequired, options }: FormField): string {
  return (isRequired && options?.[0]) || "";
}

function Input({ field, model }: { field: FormField; model: { value: string } }) {
  const label = t(field.label);
  const suggestions = useQuery(field.label, async () => field.suggest?.()).data;
  if (!field.options) {
    return (
      <Field
        label={label}
        hint={hasSentence(`${field.label}.hint`) ? t(`${field.label}.hint`) : undefined}
        model={model}
        suggestions={suggestions}
        required={Boolean(field.isRequired)}
        {...(field.kind === "number" && { type: "number", min: 0 })}
      />
    );
  }
  // A stored value that the form does not offer stays among the choices.
  const chosen = words(model.value);
  const options = [...new Set([...field.options, ...chosen])];
  if (field.kind !== "words") {
    const offered = field.isRequired ? options : ["", ...options];
    return <Choice label={label} model={model} options={offered.map((one) => [one, optionName(one || "none")])} />;
  }
  const toggle = (option: string) => options.filter((one) => chosen.includes(one) !== (one === option)).join(" ");
  return (
    <fieldset class="row">
      <legend>{label}</legend>
      {options.map((option) => (
        <label key={option}>
          <Tick
            checked={chosen.includes(option)}
            required={!chosen.length}
            onChange={() => (model.value = toggle(option))}
          />{" "}
          {hasSentence(`option.${option}`) ? optionName(option) : <Name of={option} />}
        </label>
      ))}
    </fieldset>
  );
}

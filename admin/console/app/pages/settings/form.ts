// Describes a setting of S3 as a form over its document.
//
// Invariant: a form writes only the fields that the user changed, so whatever it does not know stays in the document.

import { find, leaves, replace, type Tree } from "../../api/xml";

/** One value in a document, as text. Empty text removes it. */
export interface Place {
  get(item: Tree): string;
  set(item: Tree, value: string): void;
}

export interface FormField extends Place {
  /** The key of its label. A sentence `KEY.hint` stands below it. */
  label: string;
  /** `words` are separated by spaces; with `options` they are ticked. */
  kind?: "number" | "words";
  /** The values to choose from. A sentence `option.VALUE` names one; else it is shown as it is. */
  options?: string[];
  /** Loads the names to offer. Others can still be typed. */
  suggest?(): Promise<string[] | undefined>;
  /** What the form begins with if the document has no value. */
  initial?: string;
  isRequired?: boolean;
  /** It applies only while the last field with options before it has such a value. */
  after?: RegExp;
}

export interface Setting {
  /** Its subresource in S3, and the key of its sentences. */
  name: string;
  /** The document while the setting is absent. */
  blank: Tree;
  /** For `aws s3api`: the action that stores it, its flag, and the action that removes it. */
  command: [put: string, flag: string, remove?: string];
  fields: FormField[];
  /** If it is a list: a new rule, and the element that holds the rules unless that is the root. */
  rules?: { blank: Tree; inside?: string };
  /** Tidies a rule, or else the document, after the form has changed it. */
  finish?(item: Tree): void;
}

export function at(path: string): Place {
  return {
    get: (item) => find(item, path)[0]?.text ?? "",
    set: (item, value) => replace(item, path, value ? [value] : []),
  };
}

/** An element that is repeated for each word. */
export function wordsAt(path: string): Place & Pick<FormField, "kind"> {
  return {
    kind: "words",
    get: (item) =>
      find(item, path)
        .map(({ text }) => text.trim())
        .join(" "),
    set: (item, value) => replace(item, path, words(value)),
  };
}

export function words(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

export function applies({ fields }: Setting, values: string[], index: number): boolean {
  const choice = fields.slice(0, index).findLastIndex(({ options }) => options);
  return fields[index]?.after?.test(values[choice] ?? "") ?? true;
}

/** A copy of `item` with the form's values, one for each field. */
export function edited(setting: Setting, item: Tree, values: string[]): Tree {
  const copy = structuredClone(item);
  setting.fields.forEach((field, index) => {
    const value = applies(setting, values, index) ? (values[index] ?? "") : "";
    if (value !== field.get(item)) field.set(copy, value);
  });
  setting.finish?.(copy);
  return copy;
}

/** What `item` holds beyond the fields of its form. */
export function unknownParts({ fields, blank, rules }: Setting, item: Tree) {
  const rest = structuredClone(item);
  // Backwards, so that a field goes before the one that it depends on.
  fields.toReversed().forEach((field) => field.set(rest, ""));
  const implied = leaves(rules?.blank ?? blank).map(String);
  return leaves(rest).filter((leaf) => !implied.includes(String(leaf)));
}

/** The rules of a document. That of replication has a `Role` beside them. */
export function rulesOf(setting: Setting, document: Tree): Tree[] {
  return ruleHolder(setting, document).children.filter(({ name }) => name !== "Role");
}

/** The element whose children are the rules. */
export function ruleHolder({ rules }: Setting, document: Tree): Tree {
  return find(document, rules?.inside ?? "")[0] ?? document;
}

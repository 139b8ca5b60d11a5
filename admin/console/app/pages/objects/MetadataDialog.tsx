import { useSignal } from "@preact/signals";
import { copyFlags } from "../../api/copy";
import { isSettable, metadataOf, replaceMetadata, SETTABLE, USER_PREFIX } from "../../api/metadata";
import type { MetadataEntry } from "../../api/metadata";
import type { ObjectName } from "../../api/s3";
import { ChangeDialog } from "../../components/Dialog";
import { Field } from "../../components/Fields";
import { Prose } from "../../components/Text";
import { awsS3 } from "../../text/aws";
import { t } from "../../text/sentences";

/** Edits the metadata of an object as pairs of name and value. */
export function MetadataDialog({ object, headers }: { object: ObjectName; headers: Headers }) {
  const entries = useSignal(metadataOf(headers).filter(isSettable));
  const replace = (index: number, ...changed: MetadataEntry[]) =>
    (entries.value = entries.value.flatMap((entry, at) => (at === index ? changed : [entry])));
  return (
    <ChangeDialog
      title={t("object.metadata.change")}
      consequence={t("object.metadata.about")}
      command={commandOf(object, headers, entries.value)}
      confirm={t("save")}
      run={() => replaceMetadata(object, headers, entries.value)}
    >
      {entries.value.map(([name, value], index) => (
        <div class="pair">
          <Field
            label={t("name")}
            pattern={SETTABLE}
            value={name}
            onInput={(event) => replace(index, [event.currentTarget.value.toLowerCase(), value])}
          />
          <Field
            label={t("tagging.value")}
            required={false}
            value={value}
            onInput={(event) => replace(index, [name, event.currentTarget.value])}
          />
          <button type="button" class="quiet" onClick={() => replace(index)}>
            {t("delete")}
          </button>
        </div>
      ))}
      <div class="row">
        <button type="button" onClick={() => (entries.value = [...entries.value, [USER_PREFIX, ""]])}>
          {t("add")}
        </button>
      </div>
      <small>
        <Prose of={t("object.metadata.names")} />
      </small>
    </ChangeDialog>
  );
}

/** The command has a flag of the same name for each standard header, and takes the others as JSON. */
function commandOf(object: ObjectName, headers: Headers, entries: MetadataEntry[]): string {
  const isUsers = ([name]: MetadataEntry) => name.startsWith(USER_PREFIX);
  const users = entries.filter(isUsers).map(([name, value]) => [name.slice(USER_PREFIX.length), value]);
  return awsS3("copy-object", object, {
    "copy-source": `${object.bucket}/${object.key}`,
    "metadata-directive": "REPLACE",
    ...copyFlags(headers),
    ...Object.fromEntries(entries.filter((entry) => isSettable(entry) && !isUsers(entry))),
    metadata: JSON.stringify(Object.fromEntries(users)),
  });
}

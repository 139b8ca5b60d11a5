// What can be done with several objects and folders at once.

import { useEffect, useMemo } from "preact/hooks";
import { deleteFolder, deleteObjects } from "../../api/deletion";
import { objectUrl, type Entry } from "../../api/s3";
import { ActionButton } from "../../components/Action";
import { ChangeDialog, DialogButton } from "../../components/Dialog";
import { TypedConfirmation } from "../../components/Fields";
import { t } from "../../text/sentences";
import { chain, sh } from "../../text/shell";
import { useDeletionConsequence } from "./objectDialogs";

/** Browsers drop downloads that begin in a burst. */
const DOWNLOAD_PAUSE_MS = 250;

interface SelectionProps {
  bucket: string;
  entries: Entry[];
  clear: () => void;
}

const isObject = (entry: Entry) => "bytes" in entry;

export function SelectionBar(selection: SelectionProps) {
  const { entries, clear } = selection;
  async function download() {
    for (const object of entries) {
      Object.assign(document.createElement("a"), { href: objectUrl(object), download: "" }).click();
      await new Promise((resolve) => setTimeout(resolve, DOWNLOAD_PAUSE_MS));
    }
  }
  return (
    <div class="panel row selection">
      <strong role="status">{t("select.count", { count: entries.length })}</strong>
      {entries.every(isObject) && <ActionButton label={t("objects.download")} run={download} />}
      <DialogButton label={t("delete")}>
        <DeleteSelection {...selection} />
      </DialogButton>
      <button class="quiet" onClick={clear}>
        {t("what_if.clear")}
      </button>
    </div>
  );
}

function DeleteSelection({ bucket, entries, clear }: SelectionProps) {
  const objects = entries.filter(isObject);
  const folders = entries.filter((entry) => !isObject(entry));
  // Closing the dialog stops the deletion.
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);
  async function run() {
    await deleteObjects(objects, closed.signal);
    for (const { key } of folders) await deleteFolder(bucket, key, closed.signal);
    clear();
  }
  const commands = entries.map(
    (entry) => sh`bixi object rm ${`s3://${bucket}/${entry.key}`}` + (isObject(entry) ? "" : " --recursive"),
  );
  return (
    <ChangeDialog
      title={t("select.delete", { count: entries.length })}
      consequence={useDeletionConsequence(bucket)}
      command={chain(...commands)}
      confirm={t("delete")}
      run={run}
    >
      {folders.length > 0 && (
        <>
          <p>{t("select.folders", { folders: folders.map(({ key }) => key) })}</p>
          <TypedConfirmation name={bucket} />
        </>
      )}
    </ChangeDialog>
  );
}

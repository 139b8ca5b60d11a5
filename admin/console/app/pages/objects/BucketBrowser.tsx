import { useSignal } from "@preact/signals";
import { ChangeButton, useAction } from "../../components/Action";
import { DialogButton } from "../../components/Dialog";
import { Failure } from "../../components/Failure";
import { Filter } from "../../components/Fields";
import { Heading } from "../../components/Heading";
import { may } from "../../state/connection";
import { href } from "../../state/route";
import { t } from "../../text/sentences";
import { chooseFiles, useDrop, type ChosenFile } from "../../upload/choose";
import { enqueue } from "../../upload/queue";
import { Breadcrumbs, type Folder } from "./Breadcrumbs";
import { NewFolder } from "./objectDialogs";
import { ObjectTable } from "./ObjectTable";
import { VersionTable } from "./VersionTable";

/** A folder of a bucket: its objects, or all their versions. */
export function BucketBrowser({ showsVersions, ...folder }: Folder & { showsVersions: boolean }) {
  const { bucket, prefix } = folder;
  const filter = useSignal("");
  const { error, start } = useAction();
  const store = (files: Promise<ChosenFile[]>) => start(async () => enqueue(bucket, prefix, await files));
  useDrop(store);
  const Listing = showsVersions ? VersionTable : ObjectTable;
  return (
    <>
      <Heading title={<Breadcrumbs {...folder} last={showsVersions && t("versions")} />}>
        <Filter model={filter} label={t("objects.begins_with")} />
        <DialogButton writes label={t("folder.new")}>
          <NewFolder {...folder} />
        </DialogButton>
        <ChangeButton writes look="primary" label={t("upload")} onClick={() => store(chooseFiles())} />
      </Heading>
      <div class="row links">
        <a href={href("objects", bucket, "", "settings")}>{t("settings")}</a>
        {may("POST /v1/buckets/snapshots") && <a href={href("objects", bucket, "", "snapshots")}>{t("snapshots")}</a>}
        {!showsVersions && <a href={href("objects", bucket, prefix, "versions")}>{t("versions.show")}</a>}
      </div>
      <Failure action={t("upload")} error={error} />
      <Listing key={filter.value} {...folder} beginning={filter.value} />
      <small>{t("objects.drop")}</small>
    </>
  );
}

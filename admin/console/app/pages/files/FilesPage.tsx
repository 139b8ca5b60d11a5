import { useSignal } from "@preact/signals";
import { admin } from "../../api/admin";
import type { Tree } from "../../api/types";
import { ActionButton } from "../../components/Action";
import { Command } from "../../components/Command";
import { DialogButton } from "../../components/Dialog";
import { Loaded } from "../../components/Failure";
import { Filter, matches } from "../../components/Fields";
import { Heading, Section } from "../../components/Heading";
import { Name, Prose } from "../../components/Text";
import { announce } from "../../components/Toast";
import { may, overview } from "../../state/connection";
import { useAdmin } from "../../state/query";
import { href } from "../../state/route";
import { nextSnapshotName } from "../../text/names";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";
import { EXPORTS, ExportsLink, ExportsPage } from "../exports/ExportsPage";
import { NewTree, RestoreFiles, SetLimit } from "./dialogs";
import { NfsLine } from "./NfsLine";

export function FilesPage({ path: [view] }: { path: string[] }) {
  return view === EXPORTS ? <ExportsPage page="files" /> : <TreeList />;
}

function TreeList() {
  const filter = useSignal("");
  const query = useAdmin("GET /v1/trees");
  return (
    <>
      <Heading title={t("page.files")}>
        <Filter model={filter} />
        <ExportsLink page="files" />
        <DialogButton writes look="primary" label={t("files.new")}>
          <NewTree />
        </DialogButton>
      </Heading>
      <Loaded query={query}>
        {({ trees }) => {
          const shown = trees.filter((tree) => matches(`${tree.bucket} ${tree.claim ?? ""}`, filter));
          if (!shown.length) return <p class="empty">{trees.length ? t("no_match") : t("files.none")}</p>;
          return (
            <>
              {shown.map((tree) => (
                <SharedFolder key={tree.bucket} tree={tree} />
              ))}
              <small>
                <Prose of={t("help.commands")} />
              </small>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function SharedFolder({ tree }: { tree: Tree }) {
  const { bucket, snapshots } = tree;
  const figures = { ...tree, snapshots: snapshots.length };
  async function takeSnapshot() {
    const name = nextSnapshotName(snapshots);
    await admin("POST /v1/trees/snapshot", { bucket, name });
    announce(t("snapshot.taken", { name }));
  }
  const tools = (
    <>
      <ActionButton writes label={t("snapshot.take")} run={takeSnapshot} />
      <DialogButton writes label={t("files.restore")}>
        <RestoreFiles {...tree} />
      </DialogButton>
      <DialogButton label={t("files.limit")}>
        <SetLimit {...tree} />
      </DialogButton>
    </>
  );
  return (
    <Section
      title={
        <a href={href("objects", bucket)}>
          <Name of={bucket} />
        </a>
      }
      tools={tools}
    >
      <p>
        {tree.quota_bytes ? t("files.usage_limited", figures) : t("files.usage", figures)} {t("files.counts", figures)}
      </p>
      {tree.claim && <p>{t("volumes.claim", { claim: tree.claim })}</p>}
      <MountLines {...tree} />
    </Section>
  );
}

function MountLines({ bucket, account }: Tree) {
  const place = `mnt/${bucket}`;
  const address = overview.value?.addresses.nfs;
  const tls = overview.value?.addresses.nfs_tls;
  // A key that may not connect directly mounts by NFS, which needs root.
  const mount = may("POST /v1/trees/credentials") ? "bixi mount" : "sudo -E bixi mount";
  return (
    <>
      <Command label={t("files.mount")} line={sh`mkdir -p ${place} && ` + mount + sh` ${bucket} ${place} --daemon`} />
      {account === "root" && address && <NfsLine address={address} name={bucket} place={place} tls={tls} />}
    </>
  );
}

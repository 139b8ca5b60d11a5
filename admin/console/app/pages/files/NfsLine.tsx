import type { NfsTls } from "../../api/types";
import { Command } from "../../components/Command";
import { reachable } from "../../state/connection";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

interface Props {
  address: string;
  name: string;
  place: string;
  /** What the listener or the export demands. */
  tls?: NfsTls | null;
}

/** How Linux mounts `/name` from the NFS listener at `address`. */
export function NfsLine({ address, name, place, tls }: Props) {
  const { host, port } = reachable(address);
  const line = (options: string) =>
    sh`mkdir -p ${place} && sudo mount -t nfs ` + options + sh`${host}:/${name} ${place}`;
  if (tls === "required" || tls === "mutual") {
    // Without a version, mount.nfs falls back to version 3, and then sends the secret name in plain text.
    const options = (port === "2049" ? "" : sh`port=${port},`) + `vers=4,xprtsec=${tls === "mutual" ? "mtls" : "tls"}`;
    return <Command label={t("files.mount_nfs")} line={line(`-o ${options} `)} />;
  }
  return (
    <>
      <Command label={t("files.mount_nfs")} line={line(port === "2049" ? "" : sh`-o port=${port} `)} />
      <Command
        label={t("files.mount_nfs3")}
        line={line(sh`-o vers=3,tcp,port=${port},mountport=${port},nolock,noacl `)}
      />
    </>
  );
}

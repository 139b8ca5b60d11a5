import { Command } from "../../components/Command";
import { reachable } from "../../state/connection";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

/** How Linux mounts `/name` from the NFS listener at `address`. */
export function NfsLine({ address, name, place }: { address: string; name: string; place: string }) {
  const { host, port } = reachable(address);
  const line = (options: string) =>
    sh`mkdir -p ${place} && sudo mount -t nfs ` + options + sh`${host}:/${name} ${place}`;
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

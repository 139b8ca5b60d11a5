import type { Volume } from "../../api/types";
import { Command } from "../../components/Command";
import { Prose } from "../../components/Text";
import { overview, reachable } from "../../state/connection";
import { t } from "../../text/sentences";
import { sh } from "../../text/shell";

const WITH_TLS = {
  linux: " -x -cacertfile /etc/pki/qemu/ca-cert.pem",
  qemu: ",tls-creds=bixi -object tls-creds-x509,id=bixi,endpoint=client,dir=/etc/pki/qemu",
};

/** How Linux and QEMU get a volume as a disk. */
export function AttachLines({ name, account }: Volume) {
  if (account !== "root")
    return (
      <Command
        label={t("on_trusted_host")}
        line={sh`bixi volume attach ${name.includes("/") ? name : `${account}/${name}`} --nbd-unix volume.sock`}
      />
    );
  if (!overview.value) return null;
  const { nbd } = overview.value.addresses;
  if (!nbd)
    return (
      <p>
        <Prose of={t("volumes.no_nbd")} />
      </p>
    );
  return <NbdLines name={name} {...nbd} />;
}

export function NbdLines({ name, address, tls: hasTls }: { name: string; address: string; tls: boolean }) {
  const server = serverArguments(address);
  const tls = hasTls ? WITH_TLS : { linux: "", qemu: "" };
  const drive = `driver=nbd,${server.qemu},export=${name},reconnect-delay=60,discard=unmap,if=virtio`;
  return (
    <>
      <Command
        label="Linux"
        line={`sudo modprobe nbd && sudo nbd-client ${server.linux}` + sh` /dev/nbd0 -N ${name}` + tls.linux}
      />
      <Command label="QEMU" line={sh`qemu-system-x86_64 -m 2G -drive ${drive}` + tls.qemu} />
    </>
  );
}

function serverArguments(address: string) {
  const socket = /^unix:(.*)/.exec(address)?.[1];
  if (socket)
    return { linux: sh`-unix ${socket}`, qemu: `server.type=unix,server.path=${socket.replaceAll(",", ",,")}` };
  const { host, port } = reachable(address);
  const bare = host.replace(/[[\]]/g, "");
  return { linux: sh`${bare} ${port}`, qemu: `server.type=inet,server.host=${bare},server.port=${port}` };
}

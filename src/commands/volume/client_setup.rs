//! Lines to paste: how a virtual machine or Linux itself gets a volume as a disk.

use std::path::Path;

use admin_api::exports::NbdEndpoint;
use admin_api::volumes::Volume;

pub(super) enum NbdAddress<'a> {
    /// A socket file of this host.
    Unix(&'a Path),
    /// HOST:PORT, and whether it speaks TLS only.
    Tcp(&'a str, bool),
}

pub(super) fn nbd(name: &str, endpoint: &NbdAddress) -> Vec<String> {
    let (server, host, linux) = match endpoint {
        NbdAddress::Unix(socket) => {
            let socket = socket.display();
            (
                format!("server.type=unix,server.path={socket}"),
                format!("<host transport='unix' socket='{socket}'/>"),
                format!("-unix {socket}"),
            )
        }
        NbdAddress::Tcp(address, _) => {
            let (host, port) = address.rsplit_once(':').unwrap_or((address, "10809"));
            let host = host.trim_matches(['[', ']']);
            (
                format!("server.type=inet,server.host={host},server.port={port}"),
                format!("<host name='{host}' port='{port}'/>"),
                format!("{host} {port}"),
            )
        }
    };
    let is_tls = matches!(endpoint, NbdAddress::Tcp(_, true));
    let (object, creds, wanted, certificates) = match is_tls {
        true => (
            "-object tls-creds-x509,id=bixi,endpoint=client,dir=/etc/pki/qemu ",
            ",tls-creds=bixi",
            " tls='yes'",
            " -x -cacertfile /etc/pki/qemu/ca-cert.pem",
        ),
        false => ("", "", "", ""),
    };
    vec![
        format!(
            "  QEMU:    qemu-system-x86_64 -m 2G {object}-drive driver=nbd,{server},export={name}{creds},\
             reconnect-delay=60,discard=unmap,cache=none,if=virtio"
        ),
        format!(
            "  libvirt: <disk type='network' device='disk'><driver name='qemu' type='raw' cache='none' \
             discard='unmap'/><source protocol='nbd' name='{name}'{wanted}>{host}<reconnect delay='60'/></source><target dev='vdb' \
             bus='virtio'/></disk>"
        ),
        format!("  Linux:   nbd-client {linux} /dev/nbd0 -N {name}{certificates}"),
    ]
}

/// For a volume that is served by vhost-user-blk.
pub(super) fn vhost_user(socket: &Path) -> Vec<String> {
    let socket = socket.display();
    vec![
        format!(
            "  QEMU:    qemu-system-x86_64 -m 2G -object memory-backend-memfd,id=mem,size=2G,share=on -numa \
             node,memdev=mem -chardev socket,id=bixi0,path={socket},reconnect=1 -device \
             vhost-user-blk-pci,chardev=bixi0"
        ),
        "  libvirt: <memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking>".into(),
        format!(
            "           <disk type='vhostuser' device='disk'><driver name='qemu' type='raw'/>\
             <source type='unix' path='{socket}'><reconnect enabled='yes' timeout='1'/></source>\
             <target dev='vdb' bus='virtio'/></disk>"
        ),
    ]
}

/// For a volume in a server's response; empty if that server has no NBD listener.
pub(super) fn for_volume(volume: &Volume) -> Vec<String> {
    let Volume { name, nbd: Some(NbdEndpoint { address, tls }), .. } = volume else {
        return Vec::new();
    };
    // An owner named HOST:SOCKET is a `bixi volume attach`, which serves the volume exclusively.
    if let Some((host, socket)) = volume.attached_by.as_deref().and_then(|owner| owner.split_once(":/")) {
        return vec![format!("It is served on {host} by the socket /{socket}, and nowhere else meanwhile.")];
    }
    match address.strip_prefix("unix:") {
        Some(socket) => nbd(name, &NbdAddress::Unix(Path::new(socket))),
        None => nbd(name, &NbdAddress::Tcp(address, *tls)),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::{NbdAddress, nbd};

    fn for_volume(json: &serde_json::Value) -> Vec<String> {
        super::for_volume(&serde_json::from_value(json.clone()).expect("a volume"))
    }

    #[test]
    fn lines_name_the_endpoint() {
        let volume = json!({ "name": "vm1", "nbd": { "address": "[::1]:10809", "tls": true } });
        let lines = for_volume(&volume).join("\n");
        for part in
            ["server.host=::1,server.port=10809", "tls-creds=bixi", "name='::1' port='10809'", "nbd-client ::1 10809"]
        {
            assert!(lines.contains(part), "{part} in {lines}");
        }
        let lines = nbd("vm1", &NbdAddress::Unix(Path::new("/run/vm1.sock"))).join("\n");
        assert!(lines.contains("server.path=/run/vm1.sock,export=vm1,reconnect"), "{lines}");
        let volume = json!({ "name": "vm1", "nbd": { "address": "unix:/run/bixi.sock", "tls": false } });
        assert!(for_volume(&volume).join("\n").contains("server.type=unix,server.path=/run/bixi.sock"));
        assert_eq!(for_volume(&json!({ "name": "vm1" })), Vec::<String>::new());
        let address = json!({ "address": "127.0.0.1:10809" });
        let volume = json!({ "name": "vm1", "attached_by": "host:/run/vm1.sock", "nbd": address });
        assert!(for_volume(&volume).join("").contains("on host by the socket /run/vm1.sock"));
    }
}

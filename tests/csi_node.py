"""`bixi csi node` in the guest."""

from csi import Controller, Plugin, key_file
from guest.host import Host
from identities import unique
from tenants import Caller

PORT = 9100


class Node(Plugin):
    def __init__(self, guest: Host, owner: Caller, controller: Controller):
        super().__init__(f"127.0.0.1:{guest.forwarded[PORT]}")
        self.guest, self.owner, self.controller = guest, owner, controller
        guest.sign_in(owner.server.admin, key_file(owner, "csi-node"))
        guest.spawn("relay", f"socat TCP-LISTEN:{PORT},fork,reuseaddr UNIX-CONNECT:/tmp/csi.sock")
        self.start()
        self.id = self("NodeGetInfo")["node_id"]

    def start(self) -> None:
        self.guest.spawn("csi", "bixi csi node --name guest --from 127.0.0.1 --endpoint unix:///tmp/csi.sock")
        self.wait_ready()

    def kill(self) -> None:
        """With the programs that it has started, as when its container ends."""
        self.guest.run("kill -9 -$(cat /tmp/csi.pid); while kill -0 -$(cat /tmp/csi.pid) 2>/dev/null; do sleep 0.1; done")

    def staging(self, volume_id: str, usage: dict, **more) -> dict:
        """Publishes the volume to this node, and returns the request to stage it."""
        context, path = self.controller.publish(volume_id, self.id, usage, **more), f"/mnt/{unique('stage')} here"
        return {"volume_id": volume_id, "publish_context": context, "staging_target_path": path, "volume_capability": usage}

    def release(self, staging: dict) -> None:
        self("NodeUnstageVolume", **only(staging, "volume_id", "staging_target_path"))
        self.controller("ControllerUnpublishVolume", volume_id=staging["volume_id"], node_id=self.id)


def only(request: dict, *names: str) -> dict:
    return {name: request[name] for name in names}


def for_pod(staging: dict, target: str, **more) -> dict:
    return only(staging, "volume_id", "staging_target_path", "volume_capability") | {"target_path": target} | more

//! Finds the way to a volume for one client: a link to the node that owns it, or else an attachment here.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::volume::{AttachOptions, Ownership, VolumeError, named};
use proto::ask;
use proto::forward::{ForwardVolume, Forwarded, Operation, Resume};
use proto::rows::DiskState;
use proto::service::{Answer, Request, code};
use proto::volume::VolumeRow;
use rpc::call::CallError;
use types::ids::StoreId;

use crate::lease::VolumeLease;
use crate::registry::Registry;

/// Short, so that a stalled owner does not delay the take-over. An owner that needs longer goes on, and is asked again.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);
/// How long a new client waits for an owner that this node cannot reach, although the metadata's leader hears it.
const OPEN_PATIENCE: Duration = Duration::from_secs(20);
/// How long a client's requests wait for the next owner.
const RESUME_PATIENCE: Duration = Duration::from_secs(60);

/// Which node serves a client.
pub(super) enum Owner {
    Here(Rc<VolumeLease>),
    /// Another node owns the volume. Holds that node's address and its reply.
    There(Rc<str>, Forwarded),
}

/// Makes the calls of one link.
#[derive(Clone)]
pub(super) struct Caller {
    pub registry: Registry,
    pub name: Rc<str>,
    /// The export that has admitted the client; 0 = none.
    pub export: u64,
    link: u64,
    pub generation: u64,
}

impl Caller {
    pub(super) fn new(registry: &Registry, name: &str, export: u64) -> Caller {
        let link = registry.meta().platform().random().next_u64();
        Caller { registry: registry.clone(), name: name.into(), export, link, generation: 0 }
    }

    pub(super) async fn call(
        &self,
        address: &str,
        operation: Operation,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<(Forwarded, Bytes), CallError> {
        let name = self.name.to_string();
        let operation = Some(operation);
        let call = ForwardVolume { name, link: self.link, generation: self.generation, export: self.export, operation };
        let peers = self.registry.meta().peers();
        let request = Request::ForwardVolume(Box::new(call));
        let reply = peers.call(address, StoreId(0), peers.new_request(), request, payload, timeout).await?;
        match reply.answer {
            Answer::Forwarded(answer) => Ok((*answer, reply.payload)),
            _ => Err(CallError::Confused { address: address.to_owned() }),
        }
    }

    /// Finds the volume's owner for a new client and opens a link to it, or else attaches the volume on this node.
    pub(super) async fn open(&mut self) -> Result<Owner, VolumeError> {
        let registry = self.registry.clone();
        let name = Rc::clone(&self.name);
        let clock = registry.meta().platform().clock();
        let deadline = clock.now() + OPEN_PATIENCE;
        let held = loop {
            if let Some(held) = registry.attached(&name).await {
                break held;
            }
            let row = named(registry.meta(), &name).await?;
            let mut takes_links = !row.is_in_use();
            let mut unreached = String::new();
            if let Some(address) = self.address_of_owner(&row).await? {
                match self.begin(&address, Operation::Open(registry.owner().to_owned())).await {
                    Ok(answer) => return Ok(Owner::There(address, answer)),
                    Err(error) if error.is_code(code::FENCED) => return Err(VolumeError::no_export()),
                    Err(error) if error.is_code(code::BAD_REQUEST) => unreached = "; it runs an older version".into(),
                    Err(error) => (takes_links, unreached) = (true, format!("; {error}")),
                }
            }
            // If the owner accepts links, do not wait for it to die: it is better to retry and forward to whichever
            // node owns the volume next.
            let usual = AttachOptions::default();
            let patience = if takes_links { Duration::ZERO } else { usual.patience };
            match registry.attach(&name, AttachOptions { patience, export: self.export, ..usual }).await {
                Ok(held) => {
                    registry.await_clients_of(&row, &held);
                    break held;
                }
                Err(VolumeError::Busy(_)) if takes_links && !row.is_held_back && clock.now() < deadline => {}
                Err(VolumeError::Busy(text)) => return Err(VolumeError::Busy(text + &unreached)),
                Err(error) => return Err(error),
            }
            clock.sleep(PAUSE).await;
        };
        held.attachment.volume().admit_export(self.export).await?;
        registry.admit(&held).await?;
        Ok(Owner::Here(held))
    }

    /// Finds the volume again for a client whose route to it has failed. `since` is the ownership that the client last
    /// saw, and the node at `last` is asked first.
    ///
    /// Fails with the reason why the client cannot resume.
    pub(super) async fn resume(&mut self, last: Rc<str>, since: Ownership) -> Result<Owner, String> {
        let registry = self.registry.clone();
        let name = Rc::clone(&self.name);
        let clock = registry.meta().platform().clock();
        let deadline = clock.now() + RESUME_PATIENCE;
        let node = registry.owner().to_owned();
        let resume = Resume { node, volume: since.volume.0, epoch: since.epoch, generation: self.generation };
        // Ask the last known owner first, which needs no metadata lookup.
        let mut owner = last;
        let mut is_superseded = false;
        while clock.now() < deadline {
            match self.begin(&owner, Operation::Resume(resume.clone())).await {
                Ok(answer) => return Ok(Owner::There(owner, answer)),
                Err(CallError::Refused(failure)) if failure.code == code::FENCED => return Err(failure.text),
                // The owner may still be replaying the volume's journal.
                Err(CallError::TimedOut { .. }) => {}
                Err(error) if is_superseded => return Err(error.to_string()),
                Err(_) => {}
            }
            let patience = Duration::ZERO;
            let export = self.export;
            let options = AttachOptions { since: Some(since), patience, export, ..AttachOptions::default() };
            match registry.attach(&name, options).await {
                Ok(held) if held.attachment.succession.may_resume(since) => return Ok(Owner::Here(held)),
                Ok(_) => return Err("another client has connected meanwhile".into()),
                Err(VolumeError::Unavailable(_) | VolumeError::NoSpace(_) | VolumeError::Busy(_)) => {}
                // Another node was quicker.
                Err(VolumeError::Fenced(why)) => match self.present_owner().await {
                    Ok(Some(address)) if !is_superseded => {
                        (owner, is_superseded) = (address, true);
                        continue;
                    }
                    Ok(Some(address)) => owner = address,
                    Ok(None) => return Err(why),
                    Err(_) => {}
                },
                Err(error) => return Err(error.to_string()),
            }
            clock.sleep(PAUSE).await;
        }
        Err(format!("no node has served the volume for {} s", RESUME_PATIENCE.as_secs()))
    }

    /// Opens or resumes the link in a new generation.
    async fn begin(&mut self, address: &str, operation: Operation) -> Result<Forwarded, CallError> {
        self.generation += 1;
        Ok(self.call(address, operation, Bytes::new(), OPEN_TIMEOUT).await?.0)
    }

    pub(super) async fn present_owner(&self) -> Result<Option<Rc<str>>, VolumeError> {
        self.address_of_owner(&named(self.registry.meta(), &self.name).await?).await
    }

    /// The internal address of the volume's owner, if that is another node. A node is known by its disks.
    async fn address_of_owner(&self, row: &VolumeRow) -> Result<Option<Rc<str>>, VolumeError> {
        if !row.is_in_use() || row.owner == self.registry.owner() {
            return Ok(None);
        }
        let disks = self.registry.meta().query(ask::Disks).await;
        let disks = disks.map_err(|error| VolumeError::Unavailable(error.to_string()))?;
        let own = disks.into_iter().filter(|entry| entry.row.node == row.owner);
        // A disk that left the pool may name an earlier address.
        let newest = own.max_by_key(|entry| (entry.row.state() == DiskState::In, entry.disk));
        Ok(newest.map(|entry| entry.row.address.into()))
    }
}

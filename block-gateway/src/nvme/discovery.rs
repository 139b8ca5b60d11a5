//! The discovery controller, which tells a host the ports of a subsystem.
//!
//! The name of a subsystem is its secret. So a host learns only of the export whose NQN its own begins with, and all others get an
//! empty list.

use std::io;
use std::net::{IpAddr, SocketAddr};

use super::admin::{access_property, part_of_log};
use super::command::{Command, Completion, Connect, QUEUE_SIZE_MAX, Status, opcode};
use super::configuration::Configuration;
use super::pdu::put;
use super::session::Handshake;
use super::{identify, names};
use crate::registries::Registries;

pub(super) const NQN: &str = "nqn.2014-08.org.nvmexpress.discovery";
const CONTROLLER_ID: u16 = 1;
const CONTROLLER_DATA: u8 = 1;
const LOG_PAGE: u8 = 0x70;
/// The log page has a header of this size too.
const ENTRY_LEN: usize = 1024;
/// With the header, they fit into the longest read of a log page.
const ENTRIES_MAX: usize = 15;

/// Answers the Connect command with this id, and all later commands, until the host closes the connection.
pub(super) async fn serve(
    registries: &Registries,
    mut handshake: Handshake,
    command_id: u16,
    connect: &Connect,
    client: IpAddr,
) -> io::Result<()> {
    let log = log_page(&entries(registries, &connect.host, client, &handshake.stream.local_addr()).await?);
    let mut configuration = Configuration::default();
    handshake.complete(command_id, Completion::with_result(CONTROLLER_ID)).await?;
    loop {
        let (command, _) = handshake.command().await?;
        let completion = answer(&command, &mut configuration, &log);
        handshake.complete(command.id(), completion.unwrap_or_else(Completion::from)).await?;
    }
}

fn answer(command: &Command, configuration: &mut Configuration, log: &[u8]) -> Result<Completion, Status> {
    match (command.opcode(), command.word(10) as u8) {
        (opcode::FABRICS, _) => {
            access_property(command, *configuration, configuration.status(false), |next| *configuration = next)
        }
        (opcode::KEEP_ALIVE, _) => Ok(Completion::DONE),
        _ if !configuration.takes_commands() => Err(Status::OUT_OF_SEQUENCE),
        (opcode::IDENTIFY, CONTROLLER_DATA) => Completion::filling(command, identify::LEN, identity()),
        (opcode::IDENTIFY, _) => Err(Status::INVALID_FIELD),
        (opcode::GET_LOG_PAGE, LOG_PAGE) => part_of_log(command, log.to_vec()),
        (opcode::GET_LOG_PAGE, _) => Err(Status::INVALID_LOG_PAGE),
        _ => Err(Status::INVALID_OPCODE),
    }
}

/// The host's NQN is that of the export, with or without `:NAME` behind it.
async fn entries(registries: &Registries, host: &str, client: IpAddr, reached_at: &str) -> io::Result<Vec<Vec<u8>>> {
    let exports = registries.exports();
    let wire_name = names::wire_name(host).and_then(|rest| rest.split(':').next()).unwrap_or_default();
    let admitted = exports.admit(wire_name, client).await.map_err(io::Error::other)?;
    if admitted.is_none_or(|export| export.row.volume().is_none()) {
        return Ok(Vec::new());
    }
    let ports = exports.nvme_ports().await.map_err(io::Error::other)?;
    let entries = (1..).zip(&ports).take(ENTRIES_MAX).map(|(number, port)| {
        let is_unspecified = port.address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified());
        entry(&names::nqn(wire_name), number, if is_unspecified { reached_at } else { &port.address })
    });
    Ok(entries.collect())
}

fn entry(nqn: &str, port_id: u16, address: &str) -> Vec<u8> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let mut entry = vec![0; ENTRY_LEN];
    entry[0] = 3; // TRTYPE: TCP
    entry[1] = if host.contains(':') { 2 } else { 1 }; // ADRFAM: IPv6 or IPv4
    entry[2] = 2; // SUBTYPE: a subsystem with namespaces
    put(&mut entry, 4, [port_id, u16::MAX, 32].map(u16::to_le_bytes).as_flattened()); // PORTID, any CNTLID, ASQSZ
    put(&mut entry, 32, format!("{port:<32.32}").as_bytes());
    put(&mut entry, 256, nqn.as_bytes());
    put(&mut entry, 512, &format!("{:<256}", host.trim_matches(['[', ']'])).as_bytes()[..256]);
    entry
}

fn log_page(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut header = vec![0; ENTRY_LEN];
    put(&mut header, 8, &(entries.len() as u64).to_le_bytes());
    [header, entries.concat()].concat()
}

fn identity() -> Vec<u8> {
    let mut page = vec![0; identify::LEN];
    put(&mut page, 4, format!("{:<20}{:<40}{:<8.8}", "discovery", "Bixi", env!("CARGO_PKG_VERSION")).as_bytes());
    put(&mut page, 78, &CONTROLLER_ID.to_le_bytes());
    put(&mut page, 80, &identify::VERSION.to_le_bytes());
    page[111] = 2; // CNTRLTYPE: for discovery
    page[261] = 0b100; // LPA: log pages can be read from an offset
    put(&mut page, 514, &QUEUE_SIZE_MAX.to_le_bytes()); // MAXCMD
    put(&mut page, 536, &(1u32 | 1 << 20).to_le_bytes()); // SGLS: descriptors, also with an offset
    put(&mut page, 768, NQN.as_bytes());
    page
}

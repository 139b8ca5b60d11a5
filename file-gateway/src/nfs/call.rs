//! ONC RPC (RFC 5531): the headers of calls and replies.

use bytes::Bytes;
use nfs3_types::mount::{self, MOUNT_PROGRAM};
use nfs3_types::nfs3::{self, NFS_PROGRAM};
use nfs3_types::rpc::{
    RPC_VERSION_2, accept_stat, auth_flavor, auth_stat, fragment_header, msg_type, reject_stat, reply_stat,
};
use proto::tree::change::Caller;

use super::credentials::Credentials;
use super::request::Request;
use super::v4::compound::Compound;
use super::xdr::{self, Reader};

const VERSION_4: u32 = 4;
/// The flavor of credentials with which a client asks for TLS, and the verifier with which the server agrees (RFC 9289).
const AUTH_TLS: u32 = 7;
const START_TLS: &[u8; 8] = b"STARTTLS";

#[derive(Debug)]
pub struct Call {
    /// The user and groups that the client claims in its credentials.
    pub caller: Caller,
    /// What the client calls itself.
    pub machine: Bytes,
    pub version: u32,
    pub procedure: Procedure,
    /// The encoded arguments, by which a retransmission is recognised.
    pub arguments: Bytes,
}

#[derive(Debug)]
pub enum Procedure {
    /// A call that needs no work: NULL, and also UMNT and UMNTALL, since no list of clients is kept.
    Nothing,
    /// MNT of a path.
    Mount(Bytes),
    /// The DUMP procedure of the MOUNT protocol, which lists the clients.
    ListClients,
    ListExports,
    /// A procedure of NFS version 3, with the handle that is its first argument.
    File {
        number: NFS_PROGRAM,
        handle: Bytes,
        request: Box<Request>,
    },
    /// The one procedure of version 4.
    Compound(Compound),
}

impl Procedure {
    /// The bytes of files that it writes, and the most that it reads.
    pub(super) fn transfer(&self) -> (u64, u64) {
        match self {
            Procedure::File { request, .. } => request.transfer(),
            Procedure::Compound(compound) => compound.transfer(),
            _ => (0, 0),
        }
    }

    /// The most bytes of its results, if they can be large.
    pub(super) fn results_len(&self) -> usize {
        match self {
            Procedure::File { request, .. } => request.results_len(),
            Procedure::Compound(compound) => compound.results_len(),
            _ => 0,
        }
    }
}

/// Why a call does not reach a procedure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    RpcVersion,
    Credentials,
    /// The port serves only calls inside TLS.
    Plain,
    Program,
    ProgramVersion {
        highest: u32,
    },
    Procedure,
    Arguments,
}

/// The transaction id and the call in a record; `None` if it is not a call.
pub fn decode(record: Bytes) -> Option<(u32, Result<Call, Rejection>)> {
    let record_len = record.len();
    let mut reader = Reader(record);
    let xid = reader.word()?;
    (reader.fixed::<msg_type>()? == msg_type::CALL).then(|| (xid, decode_body(reader, record_len)))
}

/// The transaction id of a record that asks for TLS: a call of NULL, of any program, with empty credentials of AUTH_TLS.
pub fn tls_probe(record: &[u8]) -> Option<u32> {
    const CALL: u32 = msg_type::CALL as u32;
    const AUTH_NULL: u32 = auth_flavor::AUTH_NULL as u32;
    let (words, []) = record.as_chunks() else { return None };
    match <[[u8; 4]; 10]>::try_from(words).ok()?.map(u32::from_be_bytes) {
        [xid, CALL, RPC_VERSION_2, _program, _version, 0, AUTH_TLS, 0, AUTH_NULL, 0] => Some(xid),
        _ => None,
    }
}

/// The reply to a probe, with its record mark.
pub(super) fn start_tls_record(xid: u32) -> Vec<u8> {
    let accepted = reply_stat::MSG_ACCEPTED as u32;
    let head =
        xdr::words(&[xid, msg_type::REPLY as u32, accepted, auth_flavor::AUTH_NULL as u32, START_TLS.len() as u32]);
    let reply = [&head[..], START_TLS, &xdr::words(&[accept_stat::SUCCESS as u32])].concat();
    [&fragment_header::new(reply.len() as u32, true).into_xdr_buf()[..], &reply].concat()
}

/// Whether a record that begins with these bytes can be a COMPOUND.
pub(super) fn may_be_compound(beginning: &[u8]) -> bool {
    let after_xid = xdr::words(&[msg_type::CALL as u32, RPC_VERSION_2, nfs3::PROGRAM, VERSION_4, 1]);
    beginning.iter().skip(4).zip(after_xid).all(|(found, expected)| *found == expected)
}

/// A reply up to the procedure's results.
pub(super) fn reply_header(xid: u32, rejection: Option<Rejection>) -> Vec<u8> {
    let accepted = |status: accept_stat, details: &[u32]| {
        [&[reply_stat::MSG_ACCEPTED as u32, auth_flavor::AUTH_NULL as u32, 0, status as u32], details].concat()
    };
    let denied =
        |status: reject_stat, details: &[u32]| [&[reply_stat::MSG_DENIED as u32, status as u32], details].concat();
    let body = match rejection {
        None => accepted(accept_stat::SUCCESS, &[]),
        Some(Rejection::RpcVersion) => denied(reject_stat::RPC_MISMATCH, &[RPC_VERSION_2; 2]),
        Some(Rejection::Credentials) => denied(reject_stat::AUTH_ERROR, &[auth_stat::AUTH_BADCRED as u32]),
        Some(Rejection::Plain) => denied(reject_stat::AUTH_ERROR, &[auth_stat::AUTH_TOOWEAK as u32]),
        Some(Rejection::Program) => accepted(accept_stat::PROG_UNAVAIL, &[]),
        Some(Rejection::ProgramVersion { highest }) => accepted(accept_stat::PROG_MISMATCH, &[nfs3::VERSION, highest]),
        Some(Rejection::Procedure) => accepted(accept_stat::PROC_UNAVAIL, &[]),
        Some(Rejection::Arguments) => accepted(accept_stat::GARBAGE_ARGS, &[]),
    };
    xdr::words(&[&[xid, msg_type::REPLY as u32], &body[..]].concat())
}

fn decode_body(mut reader: Reader, record_len: usize) -> Result<Call, Rejection> {
    let mut word = || reader.word().ok_or(Rejection::Arguments);
    if word()? != RPC_VERSION_2 {
        return Err(Rejection::RpcVersion);
    }
    let program = word()?;
    let version = word()?;
    let number = word()?;
    let Credentials { caller, machine } = Credentials::of_call(&mut reader).ok_or(Rejection::Credentials)?;
    let arguments = reader.0.clone();
    let procedure = match (program, version) {
        (nfs3::PROGRAM, nfs3::VERSION) => of_nfs(number.try_into().map_err(|_| Rejection::Procedure)?, &mut reader),
        (mount::PROGRAM, mount::VERSION) => of_mount(number.try_into().map_err(|_| Rejection::Procedure)?, &mut reader),
        (nfs3::PROGRAM, VERSION_4) => match number {
            0 => Some(Procedure::Nothing),
            1 => Compound::decode(&mut reader, record_len).map(Procedure::Compound),
            _ => return Err(Rejection::Procedure),
        },
        (nfs3::PROGRAM, _) => return Err(Rejection::ProgramVersion { highest: VERSION_4 }),
        (mount::PROGRAM, _) => return Err(Rejection::ProgramVersion { highest: mount::VERSION }),
        _ => return Err(Rejection::Program),
    };
    Ok(Call { caller, machine, version, procedure: procedure.ok_or(Rejection::Arguments)?, arguments })
}

fn of_nfs(number: NFS_PROGRAM, reader: &mut Reader) -> Option<Procedure> {
    if number == NFS_PROGRAM::NFSPROC3_NULL {
        return Some(Procedure::Nothing);
    }
    let handle = reader.opaque(nfs3::NFS3_FHSIZE)?;
    Some(Procedure::File { number, handle, request: Box::new(Request::decode(number, reader)?) })
}

fn of_mount(number: MOUNT_PROGRAM, reader: &mut Reader) -> Option<Procedure> {
    Some(match number {
        MOUNT_PROGRAM::MOUNTPROC3_MNT => Procedure::Mount(reader.opaque(mount::MNTPATHLEN)?),
        MOUNT_PROGRAM::MOUNTPROC3_DUMP => Procedure::ListClients,
        MOUNT_PROGRAM::MOUNTPROC3_EXPORT => Procedure::ListExports,
        MOUNT_PROGRAM::MOUNTPROC3_NULL | MOUNT_PROGRAM::MOUNTPROC3_UMNT | MOUNT_PROGRAM::MOUNTPROC3_UMNTALL => {
            Procedure::Nothing
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{Rejection, decode, start_tls_record, tls_probe, xdr};

    const PROBE: [u32; 10] = [9, 0, 2, 100_003, 4, 0, 7, 0, 0, 0];

    #[test]
    fn only_an_empty_null_call_with_auth_tls_is_a_probe() {
        assert_eq!(tls_probe(&xdr::words(&PROBE)), Some(9));
        assert_eq!(tls_probe(&[xdr::words(&PROBE), vec![0; 4]].concat()), None);
        let mut compound = PROBE;
        compound[5] = 1;
        assert_eq!(tls_probe(&xdr::words(&compound)), None);
        assert!(matches!(decode(xdr::words(&compound).into()), Some((9, Err(Rejection::Credentials)))));
    }

    #[test]
    fn the_reply_to_a_probe_keeps_its_bytes() {
        let head = xdr::words(&[0x8000_0020, 9, 1, 0, 0, 8]);
        assert_eq!(start_tls_record(9), [&head[..], b"STARTTLS", &[0; 4]].concat());
    }
}

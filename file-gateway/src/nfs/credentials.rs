//! Who a client says that it is (RFC 5531, appendix A). Nothing proves it.

use bytes::Bytes;
use nfs3_types::rpc::auth_flavor;
use proto::tree::change::Caller;

use super::served_file::ANONYMOUS;
use super::xdr::Reader;

const AUTH_LEN_MAX: usize = 400;
const MACHINE_NAME_LEN_MAX: usize = 255;
const GROUPS_MAX: u32 = 16;

pub(super) struct Credentials {
    pub caller: Caller,
    pub machine: Bytes,
}

impl Credentials {
    pub fn of_call(reader: &mut Reader) -> Option<Credentials> {
        let flavor = reader.fixed()?;
        let mut body = Reader(reader.opaque(AUTH_LEN_MAX)?);
        let _verifier = (reader.word()?, reader.opaque(AUTH_LEN_MAX)?);
        Credentials::decode(flavor, &mut body)
    }

    pub fn decode(flavor: auth_flavor, body: &mut Reader) -> Option<Credentials> {
        match flavor {
            auth_flavor::AUTH_NULL => Some(Credentials {
                caller: Caller { uid: ANONYMOUS, gid: ANONYMOUS, ..Caller::default() },
                machine: Bytes::new(),
            }),
            auth_flavor::AUTH_UNIX => {
                let _stamp = body.word()?;
                let machine = body.opaque(MACHINE_NAME_LEN_MAX)?;
                let caller = Caller {
                    uid: body.word()?,
                    gid: body.word()?,
                    groups: body.list(GROUPS_MAX, Reader::word)?,
                    ..Caller::default()
                };
                Some(Credentials { caller, machine })
            }
            auth_flavor::AUTH_SHORT | auth_flavor::AUTH_DES => None,
        }
    }
}

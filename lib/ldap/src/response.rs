//! What a directory sends. Pure.

use crate::ber::{self, ENUMERATED, INTEGER, OCTETS, SEQUENCE, SET, take};

const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_REFERENCE: u8 = 0x73;

pub enum LdapResponse {
    Found(DirectoryEntry),
    /// Another server may have more entries.
    Referral,
    /// The end of an operation. Its code is 0 for success.
    Done {
        code: u32,
        message: String,
    },
}

pub struct DirectoryEntry {
    pub dn: String,
    /// The first value of the attribute that the search has asked for.
    pub value: Option<Vec<u8>>,
}

impl LdapResponse {
    /// Reads the content of a message. `None` if it is malformed, or answers another request.
    pub fn read(mut message: &[u8], request_id: u8) -> Option<LdapResponse> {
        ber::number(take(&mut message, INTEGER)?).filter(|id| *id == u32::from(request_id))?;
        let tag = *message.first()?;
        let mut fields = take(&mut message, tag)?;
        Some(match tag {
            SEARCH_ENTRY => {
                LdapResponse::Found(DirectoryEntry { dn: take_text(&mut fields)?, value: first_value(fields) })
            }
            SEARCH_REFERENCE => LdapResponse::Referral,
            _ => {
                let code = ber::number(take(&mut fields, ENUMERATED)?)?;
                let _matched_name = take(&mut fields, OCTETS)?;
                let text = String::from_utf8_lossy(take(&mut fields, OCTETS)?);
                LdapResponse::Done {
                    code,
                    message: text.chars().filter(|letter| !letter.is_control()).take(200).collect(),
                }
            }
        })
    }
}

fn first_value(mut fields: &[u8]) -> Option<Vec<u8>> {
    let mut attribute = take(&mut take(&mut fields, SEQUENCE)?, SEQUENCE)?;
    let _name = take(&mut attribute, OCTETS)?;
    take(&mut take(&mut attribute, SET)?, OCTETS).map(<[u8]>::to_vec)
}

fn take_text(bytes: &mut &[u8]) -> Option<String> {
    str::from_utf8(take(bytes, OCTETS)?).ok().map(str::to_owned)
}

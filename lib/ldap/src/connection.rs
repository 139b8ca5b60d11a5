//! A connection to a directory, with one operation at a time. The caller bounds its time.

use async_recursion::async_recursion as boxed;
use platform::net::Stream;
use s3_client::egress::{Egress, EgressError, HostPort};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::ber::{self, BOOLEAN, ENUMERATED, INTEGER, OCTETS, SEQUENCE, element};
use crate::filter::SearchFilter;
use crate::response::{DirectoryEntry, LdapResponse};

const BIND: u8 = 0x60;
const SEARCH: u8 = 0x63;
const EXTENDED: u8 = 0x77;
/// The tag of a bind's password, and of the name of an extended operation.
const FIRST_CHOICE: u8 = 0x80;
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
/// The attribute that a search names to get none.
pub const NO_ATTRIBUTE: &str = "1.1";
const ONLY_BASE: u8 = 0;
const WHOLE_SUBTREE: u8 = 2;
const NO_SUCH_OBJECT: u32 = 32;
const INSUFFICIENT_RIGHTS: u32 = 50;
const INVALID_CREDENTIALS: u32 = 49;
/// The most bytes that one operation takes from the directory: the names of some ten thousand groups.
const ANSWER_LEN_MAX: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum LdapError {
    #[error(transparent)]
    Unreachable(#[from] EgressError),
    #[error("the connection was lost ({0})")]
    Lost(#[from] std::io::Error),
    #[error("its answer is not LDAP, or is too long")]
    Malformed,
    #[error("it does not offer StartTLS, and no password is sent without TLS")]
    NoTls,
    /// Active Directory's message also tells whether the password has expired, or the account is locked.
    #[error("the name or the password is wrong{}{message}", if message.is_empty() { "" } else { ": " })]
    WrongPassword { message: String },
    #[error("{} (LDAP result {code}{}{message})", meaning(*code), if message.is_empty() { "" } else { ": " })]
    Refused { code: u32, message: String },
}

/// `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` with StartTLS.
pub struct DirectoryUrl {
    server: HostPort,
    needs_start_tls: bool,
}

impl DirectoryUrl {
    /// Reads one URL or several, with commas or spaces between them. A host without a scheme has that of the one before it.
    pub fn parse_all(urls: &str) -> Option<Vec<DirectoryUrl>> {
        let mut scheme = "";
        let parse = |url| {
            let url = str::trim_end_matches(url, '/');
            let server;
            (scheme, server) = url.split_once("://").unwrap_or((scheme, url));
            match scheme {
                "ldaps" => Some(DirectoryUrl { server: HostPort::parse(server, 636)?, needs_start_tls: false }),
                "ldap" => Some(DirectoryUrl { server: HostPort::parse(server, 389)?, needs_start_tls: true }),
                _ => None,
            }
        };
        let all: Vec<_> = urls.split([',', ' ']).filter(|url| !url.is_empty()).map(parse).collect::<Option<_>>()?;
        (!all.is_empty()).then_some(all)
    }

    pub fn server(&self) -> &HostPort {
        &self.server
    }
}

pub struct LdapConnection {
    /// It has no buffer, so no byte that came before TLS can be taken for one that came after.
    stream: Stream,
    request_id: u8,
}

impl LdapConnection {
    #[boxed(?Send)]
    pub async fn open(egress: &Egress, url: &DirectoryUrl) -> Result<LdapConnection, LdapError> {
        let mut plain = LdapConnection { stream: egress.open(&url.server).await?, request_id: 0 };
        if url.needs_start_tls {
            let asked = plain.call(EXTENDED, &[element(FIRST_CHOICE, START_TLS)]).await;
            asked.map_err(|error| if matches!(error, LdapError::Refused { .. }) { LdapError::NoTls } else { error })?;
        }
        Ok(LdapConnection { stream: egress.secure(plain.stream, &url.server).await?, request_id: plain.request_id })
    }

    #[boxed(?Send)]
    pub async fn bind(&mut self, dn: &str, password: &str) -> Result<(), LdapError> {
        // A server takes either of these as an anonymous bind, which succeeds. Some end a password at its first zero byte.
        if dn.is_empty() || password.is_empty() || password.contains('\0') {
            return Err(LdapError::WrongPassword { message: String::new() });
        }
        let version = element(INTEGER, [3]);
        self.call(BIND, &[version, element(OCTETS, dn), element(FIRST_CHOICE, password)]).await.map(drop)
    }

    /// The entries at and below `base` that match, each with one attribute.
    #[boxed(?Send)]
    pub async fn search(
        &mut self,
        base: &str,
        filter: SearchFilter,
        attribute: &str,
    ) -> Result<Vec<DirectoryEntry>, LdapError> {
        self.call(SEARCH, &search_fields(base, WHOLE_SUBTREE, filter, attribute)).await
    }

    /// Fails unless the entry exists, as far as this connection may see.
    #[boxed(?Send)]
    pub async fn require_entry(&mut self, dn: &str) -> Result<(), LdapError> {
        self.call(SEARCH, &search_fields(dn, ONLY_BASE, SearchFilter::everything(), NO_ATTRIBUTE)).await.map(drop)
    }

    /// The entry's name as the directory spells it, if it exists and this connection may see it.
    #[boxed(?Send)]
    pub async fn find_entry(&mut self, dn: &str) -> Result<Option<String>, LdapError> {
        Ok(self.read_entry(dn, NO_ATTRIBUTE).await?.map(|entry| entry.dn))
    }

    /// The first value of one attribute of an entry, if it has one that this connection may see.
    #[boxed(?Send)]
    pub async fn attribute(&mut self, dn: &str, attribute: &str) -> Result<Option<Vec<u8>>, LdapError> {
        Ok(self.read_entry(dn, attribute).await?.and_then(|entry| entry.value))
    }

    async fn read_entry(&mut self, dn: &str, attribute: &str) -> Result<Option<DirectoryEntry>, LdapError> {
        match self.call(SEARCH, &search_fields(dn, ONLY_BASE, SearchFilter::everything(), attribute)).await {
            Err(LdapError::Refused { code: NO_SUCH_OBJECT | INSUFFICIENT_RIGHTS, .. }) => Ok(None),
            entries => Ok(entries?.pop()),
        }
    }

    async fn call(&mut self, operation: u8, fields: &[Vec<u8>]) -> Result<Vec<DirectoryEntry>, LdapError> {
        self.request_id = self.request_id % 127 + 1;
        let request =
            element(SEQUENCE, [element(INTEGER, [self.request_id]), element(operation, fields.concat())].concat());
        self.stream.write_all(&request).await?;
        self.stream.flush().await?;
        let mut entries = Vec::new();
        let mut room = ANSWER_LEN_MAX;
        loop {
            let message = self.receive(room).await?;
            room -= message.len();
            match LdapResponse::read(&message, self.request_id).ok_or(LdapError::Malformed)? {
                LdapResponse::Found(entry) => entries.push(entry),
                LdapResponse::Referral => {}
                LdapResponse::Done { code: 0, .. } => return Ok(entries),
                LdapResponse::Done { code: INVALID_CREDENTIALS, message } => {
                    return Err(LdapError::WrongPassword { message });
                }
                LdapResponse::Done { code, message } => return Err(LdapError::Refused { code, message }),
            }
        }
    }

    async fn receive(&mut self, len_max: usize) -> Result<Vec<u8>, LdapError> {
        let [SEQUENCE, first] = self.stream.read_u16().await?.to_be_bytes() else { return Err(LdapError::Malformed) };
        let mut further = vec![0; ber::further_length_bytes(first)];
        self.stream.read_exact(&mut further).await?;
        let mut message =
            vec![0; ber::length(first, &further).filter(|len| *len <= len_max).ok_or(LdapError::Malformed)?];
        self.stream.read_exact(&mut message).await?;
        Ok(message)
    }
}

fn search_fields(base: &str, scope: u8, filter: SearchFilter, attribute: &str) -> [Vec<u8>; 8] {
    let follow_no_aliases = element(ENUMERATED, [0]);
    let no_limit = || element(INTEGER, [0]);
    let with_values = element(BOOLEAN, [0]);
    let attributes = element(SEQUENCE, element(OCTETS, attribute));
    [
        element(OCTETS, base),
        element(ENUMERATED, [scope]),
        follow_no_aliases,
        no_limit(),
        no_limit(),
        with_values,
        filter.0,
        attributes,
    ]
}

fn meaning(code: u32) -> &'static str {
    match code {
        4 | 11 => "the search finds more entries than the directory returns",
        10 => "it refers to another server, and referrals are not followed",
        32 => "there is no such entry, or it may not be read",
        34 => "this is no distinguished name",
        1 | 48 | 50 => "it does not permit this",
        _ => "it refuses",
    }
}

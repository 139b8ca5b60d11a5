//! As much of LDAP (RFC 4511) as a sign-in needs: simple binds and searches, on `platform`'s sockets.
//!
//! Invariants: nothing but the request for TLS is sent before TLS has begun; a password is never empty; referrals are not followed;
//! what a user has typed enters a filter only as a value, after the filter has been parsed.

pub mod connection;
pub mod filter;
pub mod names;
pub mod response;

mod ber;

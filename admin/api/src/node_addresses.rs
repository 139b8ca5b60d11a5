//! How a client of the admin API learns the admin ports of the cluster's other nodes.
//!
//! A signed request with [`NONCE_HEADER`] gets the two other headers in its response, if it succeeds. The proof binds the
//! addresses to the caller's secret key and to this request, so they can be believed also on a port without TLS.

/// Any key may `GET` this path. The response has no body, only the headers below.
pub const PATH: &str = "/nodes";
/// Random text that the caller chooses for each request.
pub const NONCE_HEADER: &str = "x-bixi-nodes-nonce";
/// `HOST:PORT` of a few running nodes, with commas between them.
pub const ADDRESSES_HEADER: &str = "x-bixi-nodes";
/// The HMAC-SHA256 of [`proven_text`] under the caller's secret key, in hex.
pub const PROOF_HEADER: &str = "x-bixi-nodes-proof";

/// No header can hold a line break, so the parts cannot be shifted.
pub fn proven_text(nonce: &str, addresses: &str) -> String {
    format!("bixi nodes\n{nonce}\n{addresses}")
}

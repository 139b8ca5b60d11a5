//! Renews the certificates of hosts on a node's internal port, which they reach whichever machines are left.
//!
//! Invariant: a certificate alone renews nothing. The request is signed, checked and audited like one to the admin port,
//! so a host whose key was deleted is still shut out by the next rotation of the authority.

use std::rc::Rc;

use admin_api::body::BODY_MAX;
use admin_api::error::{ApiError, ApiResult};
use admin_api::metadata::IssueBackupCredentials;
use admin_api::routes::Request as _;
use admin_api::trees::IssueMountCredentials;
use admin_api::volumes::IssueHostCredentials;
use http::request::Parts;
use platform::Platform;
use platform::reactor::remote::Remote;
use proto::members::RenewHost;
use proto::service::{Answer, Done, Request, class, code};
use rpc::call::{Handler, Reply};
use s3_gateway::accounts::peer::Peer;

use super::api::AdminApi;

const PATHS: [&str; 3] =
    [IssueHostCredentials::ROUTE.path, IssueMountCredentials::ROUTE.path, IssueBackupCredentials::ROUTE.path];
const HEADERS_MAX: usize = 16;

/// Serves the requests that arrive on the reactor of `platform` on that of `api`.
pub fn handler(platform: &Platform, api: Remote<Rc<AdminApi>>) -> Handler {
    let platform = platform.clone();
    Rc::new(move |call| {
        let platform = platform.clone();
        let api = api.clone();
        Box::pin(async move {
            let Request::RenewHost(ask) = call.body else {
                return Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a host's request for a certificate");
            };
            let respond = async move |api: Rc<AdminApi>| api.respond_to_host(head_of(&ask)?, ask.body.clone()).await;
            match api.call(&platform, respond).await {
                Ok(Ok(payload)) => Reply { answer: Answer::Data(Done::default()), payload },
                Ok(Err(error)) if error.status == 403 => {
                    Reply::failed(class::GIVE_UP, code::NOT_PERMITTED, error.message)
                }
                Ok(Err(error)) => Reply::failed(class::ELSEWHERE, code::OTHER, error.message),
                Err(ended) => Reply::failed(class::ELSEWHERE, code::OTHER, ended.to_string()),
            }
        })
    })
}

fn head_of(ask: &RenewHost) -> ApiResult<Parts> {
    let invalid = || ApiError::invalid("this is no request for the credentials of a host");
    if !PATHS.contains(&ask.path.as_str()) || ask.headers.len() > HEADERS_MAX || ask.body.len() > BODY_MAX {
        return Err(invalid());
    }
    let peer = Peer { address: None, is_secure: true, tls_version: Some("1.3") };
    let mut request = http::Request::post(&ask.path).extension(peer);
    for header in &ask.headers {
        let (name, value) = header.split_once(':').ok_or_else(invalid)?;
        request = request.header(name, value.as_bytes());
    }
    Ok(request.body(()).map_err(|_| invalid())?.into_parts().0)
}

#[cfg(test)]
mod tests {
    use super::{RenewHost, head_of};

    #[test]
    fn only_well_formed_requests_for_a_hosts_credentials_are_taken() {
        let is_taken = |path: &str, header: &str| {
            head_of(&RenewHost { path: path.into(), headers: vec![header.into()], ..RenewHost::default() }).is_ok()
        };
        assert!(is_taken("/v1/trees/credentials", "host:a:9001"));
        assert!(!is_taken("/v1/keys", "host:a") && !is_taken("/v1/trees/credentials?x", "host:a"));
        assert!(!is_taken("/v1/trees/credentials", "host") && !is_taken("/v1/trees/credentials", "a b:\n"));
    }
}

//! One request to the admin listener: routing, authentication, the access check and the audit record.

use std::rc::Rc;
use std::time::Duration;

use admin_api::body::{BODY_MAX, Encoded, NoContent, ResponseBody};
use admin_api::error::{ApiError, ApiResult};
use admin_api::node_addresses::{self, ADDRESSES_HEADER, NONCE_HEADER, PROOF_HEADER, proven_text};
use admin_api::routes::{Access, NO_ROUTE, REGION, Route};
use admin_api::sign_in::{LDAP_PATH, METHODS_PATH, OIDC_FINISH_PATH, OIDC_START_PATH};
use bytes::Bytes;
use client::meta::MetaClient;
use crypto::hash::{hex_encode, hmac_sha256, sha256};
use crypto::secret::Secret;
use futures_util::future::LocalBoxFuture;
use http::request::Parts;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Limited};
use platform::fair_budget::Holder;
use platform::reactor::remote::Remote;
use s3_gateway::accounts::context::GlobalContext;
use s3_gateway::accounts::peer::Peer;
use s3_gateway::accounts::sender::Identity;
use s3_gateway::authentication::Verifier;
use s3_gateway::body::payload::SignedPayload;
use s3_gateway::body::request_body::RequestBody;
use s3_gateway::errors::{Code, S3Error};
use s3_gateway::gateway::Gateway;
use s3_gateway::meter::RequestMeter;
use s3_gateway::server::watch::Watch;
use telemetry::audit::note::AuditNote;
use types::ids::RequestId;
use types::names::ROOT_ACCOUNT;

use super::console::Console;
use super::recording::{self, RecentPolls};
use super::response::{self, AdminResponse};
use super::tls::AdminTls;
use super::{files, forward, permissions, session, sign_in};

const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// For the shares of tenants, a call of a route counts as this many small S3 requests.
const WORK_AS_REQUESTS: u64 = 8;
const MEMORY_PAUSE: Duration = Duration::from_millis(100);

/// Executes a request that its sender may make, with its body.
pub type Dispatch = Box<dyn Fn(Admitted, Bytes) -> LocalBoxFuture<'static, ApiResult<Encoded>>>;

/// The head of a request that has passed the check of its route.
pub struct Admitted {
    pub route: &'static Route,
    /// The part of the path that holds its parameters.
    pub parameters: String,
    /// The identity of the sender; the default identity on a public route.
    pub caller: Identity,
    /// Policies can have conditions on the peer and the headers.
    pub peer: Peer,
    pub headers: HeaderMap,
}

impl Admitted {
    fn new(route: &'static Route, parameters: &str, caller: Identity, parts: &Parts) -> Admitted {
        let parameters = parameters.to_owned();
        let headers = parts.headers.clone();
        Admitted { route, parameters, caller, peer: Peer::of(parts), headers }
    }
}

/// The signature of a request, once it is verified.
struct Signature {
    payload: SignedPayload,
    /// The key that has made it.
    secret: Secret<String>,
}

/// What the connections of the admin listener share.
pub struct AdminApi {
    pub(super) gateway: Rc<Gateway>,
    pub(super) tls: Option<AdminTls>,
    console: Console,
    dispatch: Dispatch,
    /// The client that sends the process's heartbeats, whose answers name the admin ports of other nodes.
    first: Remote<MetaClient>,
    verifier: Verifier,
    polls: RecentPolls,
}

impl AdminApi {
    pub fn new(
        gateway: Rc<Gateway>,
        console: Console,
        dispatch: Dispatch,
        first: Remote<MetaClient>,
        tls: Option<AdminTls>,
    ) -> AdminApi {
        AdminApi {
            gateway,
            tls,
            console,
            dispatch,
            first,
            verifier: Verifier::new(REGION),
            polls: RecentPolls::default(),
        }
    }

    /// Responds to one request. `needs_tls` means that it arrived in plain text although TLS is required for everything
    /// but health checks.
    pub(super) async fn respond(
        &self,
        request: Request<RequestBody>,
        watch: &Rc<Watch>,
        needs_tls: bool,
    ) -> AdminResponse {
        watch.permit.works();
        let (parts, mut incoming) = request.into_parts();
        incoming.meter = RequestMeter::new(self.gateway.platform.clock(), &watch.permit);
        let id = self.gateway.next_request_id();
        let result = if needs_tls && !parts.uri.path().starts_with("/health/") {
            Err(ApiError::new(403, "TlsRequired", "this port requires TLS; give its address as https://HOST:PORT"))
        } else if forward::is_request(&parts) {
            match forward::admit(&self.console.sessions, &parts).await {
                Ok(inner) => return forward::send(&self.gateway, watch, Request::from_parts(inner, incoming)).await,
                Err(error) => self.audited(parts, id, async |_| Err(error)).await,
            }
        } else if let Some(result) = self.public(&parts).await {
            result
        } else {
            self.audited(parts, id, async |parts| self.protected(parts, incoming).await).await
        };
        let mut response = result.unwrap_or_else(|error| response::error(error, id));
        s3_gateway::protocol::headers::set(response.headers_mut(), "x-amz-request-id", &id.to_string());
        response.headers_mut().insert("date", self.gateway.date_header());
        watch.permit.waits(self.gateway.platform.clock().now());
        response
    }

    /// Answers a host's request for credentials that has come by the internal port, with the body of the response.
    pub(super) async fn respond_to_host(&self, parts: Parts, body: Bytes) -> ApiResult<Bytes> {
        let mut credentials = Bytes::new();
        let issue = async |parts: &Parts| {
            let (identity, signature) = self.authenticate(parts).await?;
            let signature = signature.ok_or_else(|| permissions::denied("a host must sign its request"))?;
            permissions::require_no_address(&identity)?;
            let permitted = self.authorize(parts, &identity);
            let encoded = self.execute(parts, permitted, Some(&signature), body).await?;
            credentials = encoded.body.clone();
            Ok(response::encoded(encoded))
        };
        self.audited(parts, self.gateway.next_request_id(), issue).await?;
        Ok(credentials)
    }

    /// Answers a request that needs no credentials.
    async fn public(&self, parts: &Parts) -> Option<ApiResult<AdminResponse>> {
        match Route::find(parts.method.as_str(), parts.uri.path()) {
            Some((route, parameters)) if route.access == Access::Public => {
                let result =
                    (self.dispatch)(Admitted::new(route, parameters, Identity::default(), parts), Bytes::new()).await;
                Some(result.map(response::encoded))
            }
            None if parts.method == http::Method::GET && parts.uri.path() == METHODS_PATH => {
                Some(Ok(sign_in::methods(&self.gateway)))
            }
            _ => files::respond(self.console.files, parts).map(Ok),
        }
    }

    /// Runs a handler and records its result in the audit log.
    async fn audited(
        &self,
        parts: Parts,
        id: RequestId,
        handler: impl AsyncFnOnce(&Parts) -> ApiResult<AdminResponse>,
    ) -> ApiResult<AdminResponse> {
        let mut head = Request::from_parts(parts, ());
        let clock = self.gateway.platform.clock();
        let pending = s3_gateway::audit::begin(&self.gateway.config, &mut head, id, clock)?;
        let (parts, ()) = head.into_parts();
        let note = AuditNote::of(&parts);
        recording::describe_head(&note, &parts);
        let result = handler(&parts).await;
        let Some(pending) = pending else { return result };
        let is_poll = session::has_token(&parts) || parts.uri.path() == node_addresses::PATH;
        match &result {
            Ok(_) if is_poll && self.polls.is_repeat(&note, clock.now()) => pending.discard(),
            Ok(response) => pending.finish(response.status().as_u16()).await,
            Err(error) => {
                note.error(error.code);
                pending.finish(error.status).await;
            }
        }
        result
    }

    async fn protected(&self, parts: &Parts, incoming: RequestBody) -> ApiResult<AdminResponse> {
        // The holder of a presigned S3 URL could send it to this port, so signatures in the query are refused.
        if parts.uri.query().is_some() {
            return Err(ApiError::invalid("the admin API takes no query; sign in the Authorization header"));
        }
        match (parts.method.as_str(), parts.uri.path()) {
            ("POST", "/console/session") => self.console.sign_in(&self.verifier, parts).await,
            ("GET", "/console/session") => self.console.show_session(parts).await,
            ("DELETE", "/console/session") => self.console.sign_out(parts).await,
            ("POST", "/console/link") => self.console.share(parts, self.read_body_of_stranger(incoming)).await,
            ("POST", LDAP_PATH) => {
                sign_in::by_ldap(&self.gateway, parts, &self.read_body_of_stranger(incoming).await?).await
            }
            ("POST", OIDC_START_PATH) => {
                sign_in::start_oidc(&self.gateway, parts, &self.read_body_of_stranger(incoming).await?).await
            }
            ("POST", OIDC_FINISH_PATH) => {
                sign_in::finish_oidc(&self.gateway, parts, &self.read_body_of_stranger(incoming).await?).await
            }
            ("GET", node_addresses::PATH) => {
                let (_, signature) = self.authenticate(parts).await?;
                Ok(self.with_node_addresses(NoContent.encode(204), parts, signature).await)
            }
            _ => self.call_route(parts, incoming).await,
        }
    }

    async fn call_route(&self, parts: &Parts, incoming: RequestBody) -> ApiResult<AdminResponse> {
        let (identity, signature) = self.authenticate(parts).await?;
        let meter = incoming.meter.clone();
        let holder = self.admit(parts, &identity, &meter).await?;
        let permitted = self.authorize(parts, &identity);
        let len_max = permitted.as_ref().map_or(BODY_MAX, |admitted| admitted.route.body_max);
        let is_tenant = permitted.as_ref().is_ok_and(|admitted| !admitted.caller.is_root);
        let _memory =
            if is_tenant && len_max > BODY_MAX { Some(self.reserve(parts, holder, len_max).await?) } else { None };
        let body = self.read_body(incoming, len_max).await?;
        let encoded = self.execute(parts, permitted, signature.as_ref(), body).await?;
        Ok(self.with_node_addresses(encoded, parts, signature).await)
    }

    fn authorize(&self, parts: &Parts, identity: &Identity) -> ApiResult<Admitted> {
        let found = Route::find(parts.method.as_str(), parts.uri.path());
        let (route, parameters) = found.ok_or_else(|| ApiError::not_found(NO_ROUTE))?;
        let caller = permissions::authorize(self.gateway.config.audit.roles.as_ref(), identity, route, parameters)?;
        let Gateway { config, platform, .. } = &*self.gateway;
        let context = GlobalContext::new(identity, parts, &config.region, platform.clock().unix_ms());
        permissions::require_left_to_operator(&context)?;
        Ok(Admitted::new(route, parameters, caller, parts))
    }

    /// The body of a request that is not permitted is still checked and recorded.
    async fn execute(
        &self,
        parts: &Parts,
        permitted: ApiResult<Admitted>,
        signature: Option<&Signature>,
        body: Bytes,
    ) -> ApiResult<Encoded> {
        signature.map_or(Ok(()), |signature| check_body(&body, &signature.payload))?;
        // A route with parameters in its path has no JSON body; a volume's data must not be recorded.
        if self.gateway.config.audit.dir.is_some()
            && Route::find(parts.method.as_str(), parts.uri.path())
                .is_some_and(|(route, _)| route.prefix() == route.path)
        {
            recording::describe_body(&AuditNote::of(parts), &body);
        }
        let admitted = permitted?;
        permissions::keep_mirrored_keys_out(self.gateway.objects.meta(), &admitted.caller, admitted.route).await?;
        (self.dispatch)(admitted, body).await
    }

    /// The response, with the headers of [`node_addresses`] if a signed request has asked for them.
    async fn with_node_addresses(
        &self,
        encoded: Encoded,
        parts: &Parts,
        signature: Option<Signature>,
    ) -> AdminResponse {
        let mut response = response::encoded(encoded);
        let nonce = parts.headers.get(NONCE_HEADER).and_then(|value| value.to_str().ok());
        if let Some((nonce, Signature { secret, .. })) = nonce.zip(signature) {
            let known = self.first.call(&self.gateway.platform, async |first| first.admin_addresses()).await;
            let addresses = known.unwrap_or_default().join(",");
            let proof = hmac_sha256(secret.expose().as_bytes(), &[proven_text(nonce, &addresses).as_bytes()]);
            s3_gateway::protocol::headers::set(response.headers_mut(), ADDRESSES_HEADER, &addresses);
            s3_gateway::protocol::headers::set(response.headers_mut(), PROOF_HEADER, &hex_encode(&proof));
        }
        response
    }

    /// Refuses a suspended account, and makes a tenant's request wait for its turn. The operator never waits.
    async fn admit(&self, parts: &Parts, identity: &Identity, meter: &RequestMeter) -> ApiResult<Holder> {
        let has_role =
            self.gateway.config.audit.roles.as_ref().is_some_and(|roles| roles.of(&identity.access_key).is_some());
        if identity.user == ROOT_ACCOUNT || has_role {
            return Ok(Holder::Operator);
        }
        self.console.keys.require_active(parts, identity).await?;
        meter.admit(self.gateway.objects.meta().tenants().administration_of(&identity.user)).await?;
        meter.with(|request| request.add_work(WORK_AS_REQUESTS));
        Ok(self.gateway.tenant(&identity.user).holder)
    }

    /// The sender with its present rights and, unless it has a session, its signature.
    async fn authenticate(&self, parts: &Parts) -> ApiResult<(Identity, Option<Signature>)> {
        let (identity, signature) = match session::has_token(parts) {
            true => (self.console.sessions.check(parts).await?.credential.identity, None),
            false => self.verify_signature(parts).await.map(|(identity, signature)| (identity, Some(signature)))?,
        };
        // The gateway's copy of an account may be seconds old, and a right that was taken away must be gone at once.
        let identity = self.gateway.directory.refresh(&identity).await.map_err(S3Error::from)?;
        Ok((identity.ok_or_else(|| S3Error::from(Code::InvalidAccessKeyId))?, signature))
    }

    async fn verify_signature(&self, parts: &Parts) -> ApiResult<(Identity, Signature)> {
        let keys = &self.console.keys;
        let now_ms = self.gateway.platform.clock().unix_ms();
        let mut secret = None;
        let lookup = async |id: &str, token: Option<&str>| {
            let credential = keys.credential(parts, id, token).await?;
            secret = Some(credential.secret.clone());
            Ok(credential)
        };
        let signed = self.verifier.authenticate(parts, now_ms, lookup).await?;
        let secret = secret.expect("a signature is verified with its key");
        Ok((signed.identity, Signature { payload: signed.payload, secret }))
    }

    /// Tenants' writes to volumes share the memory for bodies with S3. They wait for it, since an import does not retry.
    async fn reserve(&self, parts: &Parts, holder: Holder, len_max: usize) -> ApiResult<impl Sized + use<>> {
        let announced = parts.headers.get("content-length").and_then(|value| value.to_str().ok()?.parse().ok());
        let len = announced.unwrap_or(len_max).min(len_max);
        let clock = self.gateway.platform.clock();
        let deadline = clock.now() + BODY_TIMEOUT;
        loop {
            match self.gateway.reserve_incoming(holder, len as u64) {
                Err(error) if error.code == Code::SlowDown && clock.now() < deadline => clock.sleep(MEMORY_PAUSE).await,
                reserved => return Ok(reserved?),
            }
        }
    }

    /// The connection can be evicted while it waits, since anybody can stall such a request.
    async fn read_body_of_stranger(&self, incoming: RequestBody) -> ApiResult<Bytes> {
        incoming.meter.clone().admit(self.gateway.tenant("")).await?;
        self.read_body(incoming, BODY_MAX).await
    }

    async fn read_body(&self, incoming: RequestBody, len_max: usize) -> ApiResult<Bytes> {
        match self.gateway.platform.clock().timeout(BODY_TIMEOUT, Limited::new(incoming, len_max).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            _ => Err(ApiError::new(400, "IncompleteBody", "the body cannot be read")),
        }
    }
}

fn check_body(body: &[u8], signed: &SignedPayload) -> ApiResult<()> {
    match signed {
        SignedPayload::Exact(hash) if hash.eq_ignore_ascii_case(&hex_encode(&sha256(body))) => Ok(()),
        SignedPayload::Exact(_) => Err(S3Error::from(Code::XAmzContentSHA256Mismatch).into()),
        SignedPayload::Unsigned | SignedPayload::Chunked { .. } => {
            Err(ApiError::invalid("the admin API wants x-amz-content-sha256 to be the SHA-256 of the body"))
        }
    }
}

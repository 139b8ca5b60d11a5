//! The futures of frequent requests stay small: each is copied into its box for every request.

use bytes::Bytes;
use proto::roles::Roles;
use proto::service::Request;
use rpc::call::Call;
use types::ids::{RequestId, StoreId};

use super::story;

/// If this fails, a rare branch has grown. Put `Box::pin` around what it awaits.
#[test]
fn frequent_requests_have_small_futures() {
    story(|world| async move {
        let deadline = world.server.context().platform.clock().now();
        let limits = [
            (Request::Propose(Box::default()), 512),
            (Request::Query(Box::default()), 7168),
            (Request::Raft(Bytes::new()), 128),
        ];
        let sizes = limits.map(|(body, limit)| {
            let name = body.name();
            let payload = Bytes::new();
            let call = Call { store: StoreId(0), request: RequestId(1), deadline, roles: Roles::ALL, body, payload };
            (name, size_of_val(&*world.server.handle(call)), limit)
        });
        assert!(sizes.iter().all(|(_, size, limit)| size <= limit), "{sizes:?}");
    });
}

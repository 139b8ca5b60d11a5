//! Which admin routes a sender may call, with and without the three administrator roles.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::{Access, Route};
use s3_gateway::accounts::sender::Identity;
use telemetry::audit::config::{Role, Roles};

/// Path prefixes and their roles. All other routes belong to the system administrator.
const OWNERS: [(&str, Role); 5] = [
    ("/v1/audit", Role::Audit),
    ("/v1/keys", Role::Security),
    ("/v1/access", Role::Security),
    ("/v1/kms", Role::Security),
    ("/v1/cluster/authority", Role::Security),
];

/// The sender as the route's handler sees it. With roles, an administrator counts as root on the routes of that role.
pub fn authorize(roles: Option<&Roles>, sender: &Identity, route: &Route, parameters: &str) -> ApiResult<Identity> {
    let denied = |why: &str| Err(ApiError::new(403, "AccessDenied", why));
    if sender.entity.is_some() {
        return denied("the admin API takes an account's own key, not a key made by IAM");
    }
    let owner = OWNERS.iter().find(|(prefix, _)| route.path.starts_with(prefix)).map_or(Role::System, |row| row.1);
    let is_root = roles.map_or(sender.is_root, |roles| roles.of(&sender.access_key) == Some(owner));
    let is_allowed = is_root || route.access != Access::Root;
    match roles {
        None if !is_allowed => denied("only the root user may do this"),
        Some(_) if !is_allowed => denied(&format!("only the {} administrator may do this", owner.name())),
        Some(roles) if route.method == "DELETE" && roles.of(parameters).is_some() => {
            denied("this key has an administrator's role; take it out of [audit.roles] first")
        }
        _ => Ok(Identity { is_root, ..sender.clone() }),
    }
}

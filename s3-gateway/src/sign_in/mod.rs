//! People sign in through the operator's providers, and get the temporary credentials of a role.
//!
//! ```text
//! directory.rs (LDAP), code_flow.rs (OIDC) -> a person with groups -> roles.rs, by the mappings of groups.rs -> a session token
//! ```
//!
//! Invariants: every sign-in asks the provider, so only the name of a person is stored (`names.rs`), and nothing is cached;
//! only the operator maps groups.

pub mod code_flow;
pub mod directory;

pub mod groups;
pub mod names;
pub mod roles;

mod oidc_provider;
pub mod person;

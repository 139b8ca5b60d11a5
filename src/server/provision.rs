//! What a server sets up before it reports ready: the root user's key, if the operator gives one, and buckets.
//!
//! The key comes from the environment or from files. It has no flag, because every user of a machine sees its command
//! lines. No error quotes it.

use std::fs::File;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::Path;

use cli::failure::Failure;
use cli::input::tilde;
use client::accounts::keys::AccessKey;
use client::error::ObjectError;
use client::object::Objects;
use crypto::hash::constant_time_eq;
use crypto::secret::Secret;
use node::NodeError;
use platform::text_file;
use s3_client::signer::Credentials;
use types::names::BucketName;

const ACCESS_KEY: &str = "BIXI_ROOT_ACCESS_KEY";
const SECRET_KEY: &str = "BIXI_ROOT_SECRET_KEY";
const METRICS_TOKEN: &str = "BIXI_METRICS_TOKEN";
/// The lower bounds are MinIO's, so that its users keep their keys.
const ACCESS_KEY_LEN: RangeInclusive<usize> = 3..=128;
const SECRET_KEY_LEN: RangeInclusive<usize> = 8..=256;
/// The most bytes read from a file, which may be a device; more than a valid one has.
const FILE_LEN_MAX: u64 = 4096;

/// What the operator asked for, checked.
pub struct Provision {
    root: Option<Credentials>,
    buckets: Vec<BucketName>,
    pub metrics_token: Option<Secret<String>>,
}

impl Provision {
    /// Reads the environment, and checks it and the names of `--bucket`.
    pub fn load(buckets: &[String]) -> Result<Provision, Failure> {
        let root = match (variable(ACCESS_KEY)?, variable(SECRET_KEY)?) {
            (None, None) => None,
            (Some(access_key), Some(secret_key)) => Some(checked(access_key.expose().clone(), secret_key)?),
            _ => return Err(Failure::usage(format!("give both {ACCESS_KEY} and {SECRET_KEY}, or neither"))),
        };
        let names = buckets.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        let buckets = names.map(BucketName::new).collect::<Result<_, _>>();
        let metrics_token = variable(METRICS_TOKEN)?;
        let is_usable =
            |token: &str| SECRET_KEY_LEN.contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic());
        if metrics_token.as_ref().is_some_and(|token| !is_usable(token.expose())) {
            return Err(Failure::usage(format!(
                "{METRICS_TOKEN} must have 8 to 256 printable ASCII characters, and no space"
            )));
        }
        Ok(Provision {
            root,
            metrics_token,
            buckets: buckets.map_err(|error| Failure::usage(format!("--bucket: {error}")))?,
        })
    }

    /// The root user's key, if the operator has given it.
    pub fn given_root(&self) -> Option<&Credentials> {
        self.root.as_ref()
    }

    /// The root user's key. A cluster without one gets the given key, or else a random one.
    pub async fn root_key(&self, objects: &Objects) -> Result<AccessKey, NodeError> {
        let given = self.root.as_ref().map(|root| (root.access_key.as_str(), root.secret_key.expose().as_str()));
        let root = objects.accounts().root_key_or(given).await.map_err(|error| NodeError::new(error.to_string()))?;
        let differs = |(access_key, secret_key): (&str, &str)| {
            access_key != root.access_key
                || !constant_time_eq(secret_key.as_bytes(), root.secret_key.expose().as_bytes())
        };
        if given.is_some_and(differs) {
            // The start fails, because continuing to serve would let an operator believe that the old key is revoked.
            return Err(NodeError::conflict(format!(
                "{ACCESS_KEY} and {SECRET_KEY} are not the root user's key, which was set at the first start and is in \
                 the file `credentials` of each directory; give that key, or none. `bixi key create --user root` makes another"
            )));
        }
        Ok(root)
    }

    /// Whether the banner may show the secret: not if an operator chose it, on this node or on another.
    pub fn may_show(&self, root: &AccessKey) -> bool {
        self.root.is_none() && crypto::keys::is_generated(&root.access_key)
    }

    /// Creates the missing buckets for the root user.
    pub async fn create_buckets(&self, objects: &Objects, root: &AccessKey) -> Result<(), NodeError> {
        for name in &self.buckets {
            // The bucket is looked up first, so that a cluster with full disks, which refuses to create buckets, still
            // starts.
            if objects.bucket(name).await.is_ok() {
                continue;
            }
            match objects.create_bucket(name, &root.user).await {
                Ok(_) | Err(ObjectError::BucketAlreadyOwnedByYou | ObjectError::BucketAlreadyExists) => {}
                Err(error) => return Err(NodeError::new(format!("--bucket {}: {error}", name.as_str()))),
            }
        }
        Ok(())
    }
}

fn checked(access_key: String, secret_key: Secret<String>) -> Result<Credentials, Failure> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@+".contains(&byte);
    if !ACCESS_KEY_LEN.contains(&access_key.len()) || !access_key.bytes().all(is_allowed) {
        return Err(Failure::usage(format!("{ACCESS_KEY} must have 3 to 128 letters, digits or -_.@+")));
    }
    let secret = secret_key.expose();
    if !SECRET_KEY_LEN.contains(&secret.chars().count()) || secret.contains(char::is_control) {
        return Err(Failure::usage(format!("{SECRET_KEY} must be one line of 8 to 256 characters")));
    }
    Ok(Credentials::new(access_key, secret_key))
}

/// The variable `name`, or the contents of the file that `name_FILE` names, without a byte order mark or line end.
fn variable(name: &str) -> Result<Option<Secret<String>>, Failure> {
    let text = match (std::env::var_os(name), std::env::var_os(format!("{name}_FILE"))) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(Failure::usage(format!("give {name} or {name}_FILE, not both"))),
        (Some(value), None) => value.into_string().map_err(|_| format!("{name} is not UTF-8")),
        (None, Some(path)) => {
            read(path.as_ref()).map_err(|error| format!("{name}_FILE: cannot read {}: {error}", path.display()))
        }
    };
    let text = Secret::new(text.map_err(Failure::usage)?);
    Ok(Some(Secret::new(text.expose().trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())))
}

#[expect(clippy::disallowed_methods, reason = "the operator chooses its location")]
fn read(path: &Path) -> std::io::Result<String> {
    let path = tilde::expand(path.to_owned()).map_err(std::io::Error::other)?;
    text_file::read_from(File::open(path)?.take(FILE_LEN_MAX))
}

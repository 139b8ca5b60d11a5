//! The file `credentials` in each directory: a key of the root user, for the operator's commands on this machine.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use client::accounts::Accounts;
use client::accounts::keys::AccessKey;
use client::error::ObjectError;
use platform::disk::Disk;
use platform::worker::{Next, Problem, StepResult, Worker};

use crate::NodeError;
use crate::certificates::identity_files::CREDENTIALS;

const PERIOD: Duration = Duration::from_secs(2);
/// A single quote inside a shell's single quotes.
const QUOTE: &str = r"'\''";

/// Keeps a valid key in the files. Cheap to clone; as a worker it notices that another node has deleted the key.
#[derive(Clone)]
pub struct CredentialsFiles {
    accounts: Accounts,
    directories: Rc<dyn Fn() -> Vec<Disk>>,
    /// The id of the key in the files.
    access_key: Rc<RefCell<String>>,
}

impl CredentialsFiles {
    pub fn new(accounts: &Accounts, directories: impl Fn() -> Vec<Disk> + 'static) -> CredentialsFiles {
        CredentialsFiles { accounts: accounts.clone(), directories: Rc::new(directories), access_key: Rc::default() }
    }

    /// Writes a key to every directory, and returns whether none of them had it before. Fails if it cannot be written
    /// to any directory.
    pub async fn write(&self, root: &AccessKey) -> Result<bool, NodeError> {
        let text = text(&root.access_key, root.secret_key.expose());
        let disks = (self.directories)();
        let mut is_new = true;
        let mut errors = Vec::new();
        for disk in &disks {
            if disk.read_file(CREDENTIALS).await.is_ok_and(|stored| stored.as_deref() == Some(text.as_bytes())) {
                is_new = false;
            } else if let Err(error) = disk.write_file(CREDENTIALS, text.as_bytes()).await {
                tracing::warn!(%error, "this directory does not have the root user's key");
                errors.push(error);
            }
        }
        if let Some(error) = errors.first().filter(|_| errors.len() == disks.len()) {
            return Err(NodeError::new(error.to_string()));
        }
        self.access_key.replace(root.access_key.clone());
        Ok(is_new)
    }

    /// If the key in the files has been deleted, writes the root user's newest.
    pub async fn replace_if_deleted(&self) -> Result<(), NodeError> {
        let failed = |error: ObjectError| NodeError::new(error.to_string());
        let access_key = self.access_key.borrow().clone();
        if self.accounts.access_key(&access_key).await.map_err(failed)?.is_none() {
            let root = self.accounts.root_key().await.map_err(failed)?;
            self.write(&root).await?;
            tracing::info!(
                access_key = root.access_key,
                "the file `credentials` has another key, since its own was deleted"
            );
        }
        Ok(())
    }
}

impl Worker for CredentialsFiles {
    fn name(&self) -> String {
        "credentials-file".to_owned()
    }

    fn state(&self) -> String {
        "watching".to_owned()
    }

    async fn step(&mut self) -> StepResult {
        self.replace_if_deleted().await.map_err(|error| {
            Problem::new("the key in the file is not checked or replaced", error, PERIOD).without_backoff()
        })?;
        Ok(Next::After(PERIOD))
    }
}

/// The contents of a credentials file. Shells read it too, so a secret with characters special to them is quoted.
pub fn text(access_key: &str, secret_key: &str) -> String {
    let is_plain = secret_key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@+/=,:%".contains(&byte));
    let secret_key = if is_plain { secret_key.to_owned() } else { format!("'{}'", secret_key.replace('\'', QUOTE)) };
    format!("access_key={access_key}\nsecret_key={secret_key}\n")
}

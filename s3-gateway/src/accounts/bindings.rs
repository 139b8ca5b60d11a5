//! Binds the users and roles that a policy names to their unique ids, and shows what has become of them.
//!
//! A policy may name a user that does not exist yet. Such a name stands for its first holder. So that the second can be
//! told from the first, an account remembers the names that were given up.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use client::error::ObjectError;
use policy::binding::{Binding, Bindings, NEVER_HELD};
use policy::principal::{AccountId, STS};
use policy::rewrite;

use super::account::Account;
use super::directory::Directory;
use super::entity::{Entity, Kind};

/// The most released names that an account remembers. Beyond this the oldest is forgotten. A policy that is older than
/// the release of a forgotten name then does not bind to any new holder of any name.
const FREED_NAMES_MAX: usize = 1_000;
const HISTORY_ID: &str = "history";

/// The accounts that the principals of a policy belong to.
#[derive(Default)]
pub struct NamedAccounts(BTreeMap<AccountId, Rc<Account>>);

impl NamedAccounts {
    /// Reads the accounts of these ARNs as they are now.
    pub async fn load<'a>(
        directory: &Directory,
        arns: impl Iterator<Item = &'a str>,
    ) -> Result<NamedAccounts, ObjectError> {
        let mut accounts = BTreeMap::new();
        for id in arns.filter_map(split).map(|(id, _)| id).collect::<BTreeSet<_>>() {
            accounts.insert(id, directory.current_account(id).await?);
        }
        Ok(NamedAccounts(accounts))
    }

    pub fn only(account: &Rc<Account>) -> NamedAccounts {
        NamedAccounts(BTreeMap::from([(account.id, account.clone())]))
    }

    /// Resolves each of these ARNs to the user or role that it stands for now.
    pub fn bind<'a>(&self, arns: impl Iterator<Item = &'a str>) -> Bindings {
        let bind = |arn: &str| {
            let (id, resource) = split(arn)?;
            let account = self.0.get(&id)?;
            let holder = match resource.strip_prefix("assumed-role/") {
                Some(session) => account.named(Kind::Role, session.split('/').next()?),
                None => account.with_arn(Kind::User, arn).or_else(|| account.with_arn(Kind::Role, arn)),
            };
            Some(holder.map_or(Binding::FirstSince(account.row.generation.max(NEVER_HELD)), |holder| {
                Binding::Id(holder.id.clone())
            }))
        };
        arns.filter_map(|arn| Some((arn.to_owned(), bind(arn)?))).collect()
    }

    /// A policy as AWS shows it: a renamed principal by its new ARN, a deleted one by its unique id.
    pub fn show(&self, text: &str, bindings: &Bindings) -> String {
        let present_name = |arn: &str| {
            let Binding::Id(id) = bindings.get(arn)? else { return None };
            match (self.0.get(&split(arn)?.0)?.with_id(id), arn.starts_with(STS)) {
                (None, _) => Some(id.clone()),
                (Some(holder), false) if holder.arn != arn => Some(holder.arn.clone()),
                (Some(_), _) => None,
            }
        };
        let has_changed = bindings.keys().any(|arn| present_name(arn).is_some());
        has_changed.then(|| rewrite::principals(text, present_name)).flatten().unwrap_or_else(|| text.to_owned())
    }
}

/// Records in an edited account which names its users and roles have given up since `old`, and which they have taken.
pub fn note_changed_names(new: &mut Account, old: &Account) {
    let only_in = |these: &Account, those: &Account| -> Vec<Rc<Entity>> {
        let keeps_name =
            |entity: &Entity| those.named(entity.kind, &entity.name).is_some_and(|other| other.id == entity.id);
        these.all(Kind::User).chain(these.all(Kind::Role)).filter(|entity| !keeps_name(entity)).cloned().collect()
    };
    let freed = only_in(old, new);
    let taken = only_in(new, old);
    let empty = || Entity { kind: Kind::History, id: HISTORY_ID.to_owned(), ..Entity::default() };
    let mut history = old.with_id(HISTORY_ID).map_or_else(empty, |history| Entity::clone(history));
    for entity in &taken {
        let name_free_since =
            history.freed_names.get(&entity.row_name()).copied().or(history.name_free_since).or(Some(NEVER_HELD));
        new.put(Entity { name_free_since, ..Entity::clone(entity) });
    }
    for entity in &freed {
        history.freed_names.insert(entity.row_name(), old.row.generation + 1);
        if history.freed_names.len() > FREED_NAMES_MAX {
            history.name_free_since = history.freed_names.values().min().copied();
            history.freed_names.retain(|_, generation| Some(*generation) > history.name_free_since);
        }
    }
    if !freed.is_empty() {
        new.put(history);
    }
}

/// The account and the resource in the ARN of a user, a role or a session.
fn split(arn: &str) -> Option<(AccountId, &str)> {
    let Some(rest) = arn.strip_prefix(STS) else { return AccountId::split_arn(arn) };
    let (account, resource) = rest.split_once(':')?;
    Some((AccountId::parse(account)?, resource))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use policy::principal::AccountId;
    use proto::account::AccountPage;

    use super::{FREED_NAMES_MAX, HISTORY_ID, note_changed_names};
    use crate::accounts::account::Account;
    use crate::accounts::entity::Entity;

    fn change(account: &mut Account, edit: impl FnOnce(&mut Account)) {
        let old = account.clone();
        edit(account);
        note_changed_names(account, &old);
        account.row.generation += 1;
    }

    /// Creates and deletes a user, and returns since when its name had been free.
    fn pass_through(account: &mut Account, name: &str) -> u64 {
        change(account, |account| account.put(Entity { name: name.into(), id: "id".into(), ..Entity::default() }));
        let since = account.with_id("id").unwrap().holder().name_free_since;
        change(account, |account| account.remove("id"));
        since
    }

    #[test]
    fn a_name_that_was_forgotten_still_counts_as_used() {
        let mut account = Account::load(AccountId(1), AccountPage::default(), Rc::new([])).unwrap();
        assert_eq!([pass_through(&mut account, "ann"), pass_through(&mut account, "ANN")], [1, 2]);
        for number in 0..FREED_NAMES_MAX {
            pass_through(&mut account, &number.to_string());
        }
        assert_eq!(account.with_id(HISTORY_ID).unwrap().freed_names.len(), FREED_NAMES_MAX);
        assert_eq!(pass_through(&mut account, "ann"), 4);
    }
}

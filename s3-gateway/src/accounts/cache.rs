//! Keeps the accounts that a reactor has read, within a budget of memory, and lets requests that need the same account share a read.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use client::error::ObjectError;
use lru::LruCache;
use platform::clock::Instant;
use policy::principal::AccountId;
use tokio::sync::Mutex;

use super::account::Account;

/// The stored documents of one account's entities. Each reactor that serves the account holds them all.
pub const ACCOUNT_BYTES_MAX: usize = 64 << 20;
/// The largest account leaves as much as it takes.
const CACHE_BYTES: usize = 2 * ACCOUNT_BYTES_MAX;
const ACCOUNTS_MAX: usize = 4_096;

type FoundAccount = Result<Rc<Account>, ObjectError>;

#[derive(Clone)]
pub(super) struct CachedAccount {
    pub account: Rc<Account>,
    pub read_at: Instant,
    /// The number of changes that this process had made just before the account was read.
    pub change_count: u64,
}

pub(super) struct AccountCache {
    accounts: RefCell<LruCache<AccountId, CachedAccount>>,
    len_bytes: Cell<usize>,
    /// For each account that requests are reading: the last read that has ended. Its lock is held during the next one.
    reads: RefCell<BTreeMap<AccountId, Weak<Mutex<Option<EndedRead>>>>>,
    begun_read_count: Cell<u64>,
}

struct EndedRead {
    /// How many reads had begun before it.
    number: u64,
    found: FoundAccount,
}

impl AccountCache {
    pub fn new() -> AccountCache {
        AccountCache {
            accounts: RefCell::new(LruCache::unbounded()),
            len_bytes: Cell::new(0),
            reads: RefCell::default(),
            begun_read_count: Cell::new(0),
        }
    }

    pub fn get(&self, id: AccountId) -> Option<CachedAccount> {
        self.accounts.borrow_mut().get(&id).cloned()
    }

    /// Keeps an account, unless a later generation of it is here.
    pub fn remember(&self, new: CachedAccount) {
        let mut accounts = self.accounts.borrow_mut();
        if accounts.peek(&new.account.id).is_some_and(|known| known.account.row.generation > new.account.row.generation)
        {
            return;
        }
        let len_of = |cached: Option<CachedAccount>| cached.map_or(0, |cached| cached.account.len_bytes);
        let mut len_bytes = self.len_bytes.get() + new.account.len_bytes;
        len_bytes -= len_of(accounts.put(new.account.id, new));
        while accounts.len() > ACCOUNTS_MAX || len_bytes > CACHE_BYTES && accounts.len() > 1 {
            len_bytes -= len_of(accounts.pop_lru().map(|(_, oldest)| oldest));
        }
        self.len_bytes.set(len_bytes);
    }

    /// Returns the result of a read that has begun after this call: of `read`, or of the one of another caller. Otherwise each of
    /// many requests would hold a copy of the account.
    pub async fn share_read(&self, id: AccountId, read: impl Future<Output = FoundAccount>) -> FoundAccount {
        let first_usable = self.begun_read_count.get();
        let turn = self.turn_of(id);
        let mut last = turn.lock().await;
        if let Some(ended) = last.as_ref().filter(|ended| ended.number >= first_usable) {
            return ended.found.clone();
        }
        let number = self.begun_read_count.replace(self.begun_read_count.get() + 1);
        last.insert(EndedRead { number, found: read.await }).found.clone()
    }

    fn turn_of(&self, id: AccountId) -> Rc<Mutex<Option<EndedRead>>> {
        let mut reads = self.reads.borrow_mut();
        reads.retain(|_, turn| turn.strong_count() > 0);
        let turn = reads.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        reads.insert(id, Rc::downgrade(&turn));
        turn
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use platform::tasks::yield_now;
    use proto::account::AccountPage;

    use super::{ACCOUNT_BYTES_MAX, Account, AccountCache, AccountId, CachedAccount, Cell, Instant, Rc};

    fn account(id: u64, len_bytes: usize) -> Rc<Account> {
        let mut account = Account::load(AccountId(id), AccountPage::default(), Rc::new([])).expect("it is empty");
        account.len_bytes = len_bytes;
        Rc::new(account)
    }

    #[test]
    fn the_largest_account_leaves_room_and_the_cache_keeps_to_its_budget() {
        let cache = AccountCache::new();
        let remember = |id, len_bytes| {
            cache.remember(CachedAccount { account: account(id, len_bytes), read_at: Instant(0), change_count: 0 });
        };
        remember(1, 1000);
        (0..3).for_each(|_| remember(2, ACCOUNT_BYTES_MAX));
        assert!(cache.get(AccountId(1)).is_some());
        remember(3, ACCOUNT_BYTES_MAX);
        assert_eq!([1, 2, 3].map(|id| cache.get(AccountId(id)).is_some()), [true, false, true]);
    }

    #[test]
    fn requests_share_only_a_read_that_began_after_them() {
        let cache = AccountCache::new();
        let read_count = Cell::new(0);
        let read = async || {
            read_count.update(|count| count + 1);
            let found = account(1, read_count.get());
            yield_now().await;
            Ok(found)
        };
        let mut all = join_all((0..10).map(|_| cache.share_read(AccountId(1), read())));
        let found = std::iter::repeat_with(|| (&mut all).now_or_never()).take(100).flatten().next().expect("they end");
        let numbers = Vec::from_iter(found.into_iter().flatten().map(|account| account.len_bytes));
        assert_eq!(numbers, [1, 2, 2, 2, 2, 2, 2, 2, 2, 2]);
    }
}

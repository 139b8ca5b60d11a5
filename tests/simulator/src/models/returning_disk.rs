//! A model of which shards may count again when a disk that was given up returns. One chunk has a copy on that disk and
//! one on another. The disk may be away during an append, a seal and a rebuild, and may come back from an older image.

use super::{SearchResult, search};

#[derive(Clone, Copy)]
struct Rules {
    /// The chunk keeps naming the shard, marked absent, until it is replaced.
    keeps_shard: bool,
    /// The shard's absent mark is removed only when the disk shows that it has the sealed length.
    checks_length: bool,
    /// A shard that the chunk has stopped naming is never named again.
    forgets_for_good: bool,
    /// Its deletion is queued although the disk is given up.
    queues_deletion: bool,
}

const AS_IT_IS: Rules = Rules { keeps_shard: true, checks_length: true, forgets_for_good: true, queues_deletion: true };

/// What the chunk's row says of the shard on the disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Naming {
    #[default]
    Counts,
    Absent,
    /// It was absent, and counts again.
    Returned,
    Forgotten,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct World {
    /// Appends that the disk holds; `None` once its shard is deleted.
    held: Option<u8>,
    /// Appends that the other copy holds.
    other: u8,
    sealed_len: Option<u8>,
    naming: Naming,
    is_away: bool,
    is_given_up: bool,
    /// It was given up with a whole shard that the chunk named.
    was_whole: bool,
    is_rebuilt: bool,
    is_deletion_queued: bool,
}

impl World {
    fn forget(&mut self, rules: Rules) {
        self.naming = Naming::Forgotten;
        self.is_deletion_queued = rules.queues_deletion || !self.is_given_up;
    }
}

fn model(rules: Rules) -> SearchResult {
    let step = |world: &World, next: &mut Vec<(String, World)>| {
        let mut add = |label: &str, is_possible: bool, change: &dyn Fn(&mut World)| {
            if is_possible {
                let mut after = world.clone();
                change(&mut after);
                next.push((label.to_owned(), after));
            }
        };
        let World { held, other, sealed_len, naming, is_away, is_given_up, .. } = *world;
        let is_open = sealed_len.is_none();
        let is_in_use = !is_away && !is_given_up;
        add("an append reaches the other copy", is_open && other < 2 && held == Some(other), &|after| after.other += 1);
        add("it reaches the disk", is_open && !is_away && held < Some(other), &|after| after.held = Some(other));
        add("seal with the disk", is_open && is_in_use, &|after| after.sealed_len = held);
        add("seal without it", is_open, &|after| {
            after.sealed_len = Some(other);
            after.forget(rules);
        });
        add("it goes or comes", true, &|after| after.is_away = !is_away);
        add("it is given up", is_away && !is_given_up, &|after| after.is_given_up = true);
        let counts = matches!(naming, Naming::Counts | Naming::Returned);
        // The command may be applied after the disk is back.
        add("its shard is marked", !is_open && counts, &|after| {
            after.was_whole = true;
            if rules.keeps_shard { after.naming = Naming::Absent } else { after.forget(rules) }
        });
        add("it is set back to an older image", is_away && naming == Naming::Absent && held > Some(0), &|after| {
            (after.held, after.was_whole) = (Some(0), false);
        });
        add("a rebuild commits", !is_open && !counts && !world.is_rebuilt, &|after| {
            after.is_rebuilt = true;
            if naming == Naming::Absent {
                after.forget(rules);
            }
        });
        add("it is taken back", !is_away && is_given_up, &|after| after.is_given_up = false);
        let is_candidate = naming == Naming::Absent || naming == Naming::Forgotten && !rules.forgets_for_good;
        let is_shown = held.is_some() && (held >= sealed_len || !rules.checks_length);
        add("its shard counts again", is_in_use && is_candidate && is_shown, &|after| after.naming = Naming::Returned);
        add("its shard is deleted", is_in_use && world.is_deletion_queued, &|after| {
            (after.held, after.is_deletion_queued) = (None, false);
        });
    };
    search(World { held: Some(0), ..World::default() }, step, |world| {
        let is_forgotten = world.naming == Naming::Forgotten;
        if world.naming == Naming::Returned && world.held < world.sealed_len {
            return Some("a shard counts that is stale or deleted".into());
        }
        if is_forgotten && world.was_whole && !world.is_rebuilt {
            return Some("a whole shard is forgotten before it has a successor".into());
        }
        (is_forgotten && world.held.is_some() && !world.is_deletion_queued).then(|| "a shard is left behind".into())
    })
}

#[test]
fn of_a_disk_that_returns_only_named_and_whole_shards_count_and_the_rest_is_deleted() {
    assert!(model(AS_IT_IS).is_safe(), "{:?}", model(AS_IT_IS));
    assert!(model(Rules { keeps_shard: false, ..AS_IT_IS }).is_bad());
    assert!(model(Rules { checks_length: false, ..AS_IT_IS }).is_bad());
    assert!(model(Rules { forgets_for_good: false, ..AS_IT_IS }).is_bad());
    assert!(model(Rules { queues_deletion: false, ..AS_IT_IS }).is_bad());
}

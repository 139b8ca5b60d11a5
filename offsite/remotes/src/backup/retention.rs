//! Which backups of a dataset have expired. Pure.
//!
//! Periods count only if they have a backup, so nothing expires while no backups are made. Ages follow the cluster clock.
//! The periods are those of the calendar, so a backup that was made during a jump of the wall clock counts by its true time.

use proto::remote::rows::KeepRules;
use proto::site::rows::Moment;

use super::catalog::Backup;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The older backups of a deleted dataset stay at least this long.
const DELETED_MS_MIN: u64 = 30 * DAY_MS;
/// Between two backups, a wall clock that gains or loses more than this against the cluster clock may have jumped. The first
/// backup that is `WITNESS_MS` later shows whether the change has lasted.
const JUMP_MS: u64 = 2 * HOUR_MS;
const WITNESS_MS: u64 = 30_000;

/// `backups` are those of one name, the oldest first. The newest never expires. Datasets that had the name in turn count apart.
pub(super) fn expired(backups: &[Backup], rules: KeepRules, now: Moment) -> Vec<&Backup> {
    let mut expired = Vec::new();
    for own in backups.split_inclusive(|backup| backup.facts.is_last_of_name) {
        let newest = &own[own.len() - 1];
        if newest.facts.is_last_of_name && age_ms(newest, now) > reach_ms(rules).max(DELETED_MS_MIN) {
            expired.extend(own.iter().filter(|backup| !std::ptr::eq(*backup, &backups[backups.len() - 1])));
            continue;
        }
        let mut is_kept = vec![false; own.len()];
        // While it is not known whether the wall clock is right, what either reading keeps stays.
        for times in [true, false].map(|believes_unproven| true_times(own, believes_unproven)) {
            // A run that broke off must not take the place of an instant that the whole group has.
            for counts in [|_| true, |backup| !backup.lacks_members] as [fn(&Backup) -> bool; 2] {
                is_kept.iter_mut().zip(kept_by_rules(own, &times, rules, counts)).for_each(|(all, one)| *all |= one);
            }
        }
        expired.extend(own.iter().zip(is_kept).filter(|(_, is_kept)| !is_kept).map(|(backup, _)| backup));
    }
    expired
}

/// For a backup without a reading of the cluster clock, both clocks must agree. That one began at the wall clock.
fn age_ms(backup: &Backup, now: Moment) -> u64 {
    match backup.facts.clock_ms {
        Some(clock_ms) => now.clock_ms.saturating_sub(clock_ms),
        None => now.unix_ms.min(now.clock_ms).saturating_sub(backup.facts.unix_ms),
    }
}

/// The times of the backups, without the jumps of the wall clock that have not lasted. A stop of the cluster looks like one that has.
fn true_times(backups: &[Backup], believes_unproven: bool) -> Vec<u64> {
    let ahead_ms = |backup: &Backup| Some(backup.facts.unix_ms.wrapping_sub(backup.facts.clock_ms?) as i64);
    let mut times = Vec::new();
    for of_cluster in backups.chunk_by(|one, next| one.facts.cluster == next.facts.cluster) {
        let mut believed_ms = None;
        for (index, backup) in of_cluster.iter().enumerate() {
            let (Some(clock_ms), Some(own_ms)) = (backup.facts.clock_ms, ahead_ms(backup)) else {
                times.push(backup.facts.unix_ms);
                continue;
            };
            let before_ms: i64 = believed_ms.unwrap_or(own_ms);
            let has_lasted = || {
                let is_witness = |later: &&Backup| later.facts.clock_ms >= Some(clock_ms.saturating_add(WITNESS_MS));
                let later_ms = of_cluster[index..].iter().find(is_witness).and_then(ahead_ms);
                later_ms.map_or(believes_unproven, |later_ms| later_ms.abs_diff(own_ms) < later_ms.abs_diff(before_ms))
            };
            let true_ms = if own_ms.abs_diff(before_ms) <= JUMP_MS || has_lasted() { own_ms } else { before_ms };
            believed_ms = Some(true_ms);
            times.push(clock_ms.saturating_add_signed(true_ms));
        }
    }
    times
}

fn kept_by_rules(backups: &[Backup], times: &[u64], rules: KeepRules, counts: fn(&Backup) -> bool) -> Vec<bool> {
    let KeepRules { last, hours, days, weeks, months, years } = rules;
    // Backups that are newer than the last one that the whole group has are always kept, and do not count toward the
    // rules.
    let counted = backups
        .iter()
        .rposition(|backup| !backup.lacks_members && !backup.facts.is_last_of_name)
        .map_or(0, |index| index + 1);
    let mut is_kept: Vec<bool> = (1..=backups.len()).map(|number| number >= counted).collect();
    let times = || (0..counted).rev().filter(|index| counts(&backups[*index])).map(|index| (index, times[index]));
    times().take(last as usize).for_each(|(index, _)| is_kept[index] = true);
    type PeriodOf = fn(u64) -> u64;
    let periods: [(u32, PeriodOf); 5] = [
        (hours, |unix_ms| unix_ms / HOUR_MS),
        (days, |unix_ms| unix_ms / DAY_MS),
        // 1970 began on a Thursday.
        (weeks, |unix_ms| (unix_ms / DAY_MS + 3) / 7),
        (months, restic::times::month_of),
        (years, |unix_ms| restic::times::month_of(unix_ms) / 12),
    ];
    for (count, period_of) in periods {
        let mut later = None;
        let newest_of_each = times().filter(|(_, unix_ms)| later.replace(period_of(*unix_ms)) != later);
        newest_of_each.take(count as usize).for_each(|(index, _)| is_kept[index] = true);
    }
    // The last whole backup may have what the later ones could not read.
    times().find(|(index, _)| backups[*index].facts.left_out_count == 0).inspect(|(index, _)| is_kept[*index] = true);
    // Otherwise a backup of damaged data would at once push out the good one of an hour before.
    let newest_ms = times().next().map_or(0, |(_, unix_ms)| unix_ms);
    times()
        .filter(|(_, unix_ms)| newest_ms.saturating_sub(*unix_ms) < reach_ms(rules).min(DAY_MS))
        .for_each(|(index, _)| is_kept[index] = true);
    is_kept
}

/// How far back the periods reach.
fn reach_ms(KeepRules { hours, days, weeks, months, years, .. }: KeepRules) -> u64 {
    let periods = [(hours, HOUR_MS), (days, DAY_MS), (weeks, 7 * DAY_MS), (months, 31 * DAY_MS), (years, 366 * DAY_MS)];
    periods.into_iter().map(|(count, period_ms)| u64::from(count).saturating_mul(period_ms)).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::super::catalog::Catalog;
    use super::super::catalog::tests::{backup, member};
    use super::{Backup, DAY_MS, HOUR_MS, KeepRules, Moment, expired};

    fn kept(backups: &[Backup], rules: KeepRules, now_ms: u64) -> Vec<u64> {
        let now = Moment { unix_ms: now_ms, clock_ms: now_ms };
        let gone = Vec::from_iter(expired(backups, rules, now).iter().map(|backup| backup.facts.unix_ms));
        backups.iter().map(|backup| backup.facts.unix_ms).filter(|unix_ms| !gone.contains(unix_ms)).collect()
    }

    #[test]
    fn the_last_day_stays_whole_and_of_each_earlier_period_its_newest_however_long_ago() {
        let backups = Vec::from_iter((0..4 * 70).map(|number| backup("a", number * 6 * HOUR_MS, |_| ())));
        let rules = KeepRules { days: 3, weeks: 2, months: 3, ..KeepRules::default() };
        let days_and_hours =
            Vec::from_iter(kept(&backups, rules, 9999 * DAY_MS).iter().map(|ms| (ms / DAY_MS, ms % DAY_MS / HOUR_MS)));
        assert_eq!(
            days_and_hours,
            [(30, 18), (58, 18), (66, 18), (67, 18), (68, 18), (69, 0), (69, 6), (69, 12), (69, 18)]
        );
    }

    #[test]
    fn a_count_keeps_the_last_ones_and_no_rule_the_newest() {
        let backups = [1, 2, 3].map(|unix_ms| backup("a", unix_ms, |_| ()));
        assert_eq!(kept(&backups, KeepRules { last: 2, ..KeepRules::default() }, 4), [2, 3]);
        assert_eq!(kept(&backups, KeepRules::default(), 4), [3]);
    }

    #[test]
    fn a_deleted_dataset_keeps_its_history_for_a_while_and_its_last_state_for_good() {
        let backups =
            [backup("a", 1, |_| ()), backup("a", 2, |_| ()), backup("a", 3, |facts| facts.is_last_of_name = true)];
        let rules = KeepRules { last: 1, ..KeepRules::default() };
        assert_eq!([DAY_MS, 31 * DAY_MS].map(|now_ms| kept(&backups, rules, now_ms)), [vec![2, 3], vec![3]]);
    }

    #[test]
    fn a_new_dataset_of_the_same_name_pushes_out_nothing_of_the_deleted_one() {
        let backups = [1, 2, 3, 4].map(|unix_ms| backup("a", unix_ms, |facts| facts.is_last_of_name = unix_ms == 2));
        let rules = KeepRules { last: 1, ..KeepRules::default() };
        assert_eq!([DAY_MS, 31 * DAY_MS].map(|now_ms| kept(&backups, rules, now_ms)), [vec![1, 2, 4], vec![4]]);
    }

    #[test]
    fn each_period_keeps_an_instant_that_the_whole_group_has() {
        let backups =
            vec![member("a", 1), member("b", 1), member("a", 2), member("a", 2 * DAY_MS), member("b", 2 * DAY_MS)];
        let catalog = Catalog { backups, ..Catalog::default() }.ordered();
        assert_eq!(
            kept(&catalog.backups[..3], KeepRules { days: 2, ..KeepRules::default() }, 3 * DAY_MS),
            [1, 2, 2 * DAY_MS]
        );
    }

    #[test]
    fn a_backup_that_the_rest_of_its_group_lacks_pushes_out_none() {
        let catalog =
            Catalog { backups: vec![member("a", 1), member("b", 1), member("a", 2)], ..Catalog::default() }.ordered();
        assert_eq!(kept(&catalog.backups[..2], KeepRules { last: 1, ..KeepRules::default() }, 3), [1, 2]);
    }

    const TODAY_MS: u64 = 20_000 * DAY_MS;
    const RULES: KeepRules = KeepRules { last: 0, hours: 0, days: 3, weeks: 2, months: 0, years: 0 };

    /// Makes a backup every six hours and prunes after each, while the wall clock is `off_ms` at some. Returns the readings of the
    /// cluster clock of those that are left after each.
    fn histories(off_ms: impl Fn(u64) -> i64) -> Vec<Vec<Option<u64>>> {
        let mut backups = Vec::new();
        let after = |number: u64| {
            let clock_ms = TODAY_MS + number * 6 * HOUR_MS;
            let now = Moment { unix_ms: clock_ms.saturating_add_signed(off_ms(number)), clock_ms };
            backups.push(backup("a", now.unix_ms, |facts| facts.clock_ms = Some(clock_ms)));
            let gone = Vec::from_iter(expired(&backups, RULES, now).iter().map(|backup| backup.facts.clock_ms));
            backups.retain(|backup| !gone.contains(&backup.facts.clock_ms));
            backups.iter().map(|backup| backup.facts.clock_ms).collect()
        };
        (0..100).map(after).collect()
    }

    #[test]
    fn a_backup_during_a_jump_of_the_wall_clock_pushes_out_none_early_and_expires_in_time() {
        let undisturbed = histories(|_| 0);
        for (days, during) in [60, -60].into_iter().flat_map(|days| (40..48).map(move |during| (days, during))) {
            let disturbed = histories(|number| if number == during { days * DAY_MS as i64 } else { 0 });
            for (left, due) in disturbed.iter().zip(&undisturbed) {
                assert!(due.iter().all(|backup| left.contains(backup)), "{days} days at backup {during}");
            }
            assert_eq!(disturbed.last(), undisturbed.last());
        }
    }

    #[test]
    fn backups_of_a_cluster_that_is_off_most_of_the_time_count_by_the_calendar() {
        let left = histories(|number| (number * 42 * HOUR_MS) as i64).pop().expect("backups");
        assert!((3..8).contains(&left.len()), "{left:?}");
    }

    #[test]
    fn history_of_a_deleted_dataset_ends_by_the_cluster_clock() {
        let rules = KeepRules { last: 1, ..KeepRules::default() };
        let day = |days: i64| TODAY_MS.saturating_add_signed(days * DAY_MS as i64);
        // Whether the cluster clock was recorded, and how far the wall clock was off at the deletion and is at the prune.
        for (has_clock, then, now) in [(true, 0, 60), (true, 0, -60), (true, 60, 0), (true, -60, 0), (false, 0, 60)] {
            let mut backups =
                [backup("a", day(-1), |_| ()), backup("a", day(then), |facts| facts.is_last_of_name = true)];
            backups[1].facts.clock_ms = has_clock.then_some(day(0));
            let count = |days| expired(&backups, rules, Moment { unix_ms: day(now + days), clock_ms: day(days) }).len();
            assert_eq!([29, 31].map(count), [0, 1], "{has_clock} {then} {now}");
        }
    }
}

//! Which backups of a dataset have expired. Pure.
//!
//! Periods count only if they have a backup, so nothing expires while no backups are made.

use proto::remote::rows::KeepRules;

use super::catalog::Backup;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The older backups of a deleted dataset stay at least this long.
const DELETED_MS_MIN: u64 = 30 * DAY_MS;

/// `backups` are those of one name, the oldest first. The newest never expires. Datasets that had the name in turn count apart.
pub(super) fn expired(backups: &[Backup], rules: KeepRules, now_ms: u64) -> Vec<&Backup> {
    let mut expired = Vec::new();
    for own in backups.split_inclusive(|backup| backup.facts.is_last_of_name) {
        let newest = &own[own.len() - 1];
        if newest.facts.is_last_of_name
            && now_ms.saturating_sub(newest.facts.unix_ms) > reach_ms(rules).max(DELETED_MS_MIN)
        {
            expired.extend(own.iter().filter(|backup| !std::ptr::eq(*backup, &backups[backups.len() - 1])));
            continue;
        }
        // A run that broke off must not take the place of an instant that the whole group has.
        let kept = kept_by_rules(own, rules, |_| true)
            .into_iter()
            .zip(kept_by_rules(own, rules, |backup| !backup.lacks_members));
        expired.extend(own.iter().zip(kept).filter(|(_, kept)| *kept == (false, false)).map(|(backup, _)| backup));
    }
    expired
}

fn kept_by_rules(backups: &[Backup], rules: KeepRules, counts: fn(&Backup) -> bool) -> Vec<bool> {
    let KeepRules { last, hours, days, weeks, months, years } = rules;
    // Backups that are newer than the last one that the whole group has are always kept, and do not count toward the
    // rules.
    let counted = backups
        .iter()
        .rposition(|backup| !backup.lacks_members && !backup.facts.is_last_of_name)
        .map_or(0, |index| index + 1);
    let mut is_kept: Vec<bool> = (1..=backups.len()).map(|number| number >= counted).collect();
    let times = || {
        (0..counted).rev().filter(|index| counts(&backups[*index])).map(|index| (index, backups[index].facts.unix_ms))
    };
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
    use super::{Backup, DAY_MS, HOUR_MS, KeepRules, expired};

    fn kept(backups: &[Backup], rules: KeepRules, now_ms: u64) -> Vec<u64> {
        let gone = Vec::from_iter(expired(backups, rules, now_ms).iter().map(|backup| backup.facts.unix_ms));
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
}

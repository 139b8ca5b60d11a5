//! Shares of the stored tables that have a limit, by the rule of `platform::fair_budget`. Apply has its own copy of that rule,
//! because what a feature level does must never change.

/// Whether a tenant that holds `own` of the `used` places may take another. It never gets more than it leaves free.
pub(super) fn has_room(own: u64, used: u64, capacity: u64) -> bool {
    used < capacity && (own == 0 || own < capacity - used - 1)
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_tenant_gets_half_of_what_the_earlier_ones_have_left() {
        let mut used = 0;
        let taken = [(); 3].map(|()| {
            let own = (0..).take_while(|own| super::has_room(*own, used + own, 1000)).count() as u64;
            used += own;
            own
        });
        assert_eq!(taken, [500, 250, 125]);
        assert!(!super::has_room(0, 1000, 1000));
    }
}

"""The aims of `make scale`. Each function returns those that a measurement has missed."""

import full_disks
import many_objects


def missed(aims: dict[str, bool]) -> list[str]:
    return [aim for aim, is_met in aims.items() if not is_met]


def of_full_disks(empty: full_disks.Figures, full: full_disks.Figures) -> list[str]:
    aims = {
        "no election": full.elections == 0,
        "no failed request": full.failed_requests == 0,
        "a longest pause of at most twice the empty cluster's": full.s3.longest_ms <= 2 * empty.s3.longest_ms,
        "a median of 50 ms for `status`": full.status.median_ms <= 50,
        "under 256 MiB for each disk of the node without metadata": full.mib_per_disk < 256,
    }
    if store := full.on_hard_disk:
        aims["a store that starts with under 1,000 seeks"] = store.start_seeks < 1000
        aims["no pause above 20 ms while a store writes a new base"] = store.longest_pause_ms <= 20
    return missed(aims)


def of_many_objects(figures: many_objects.Figures) -> list[str]:
    tenth, full, catch_up = figures.tenth, figures.full, figures.catch_up
    growth_mib = max(catch_up.refill.leader_growth_mib, catch_up.refill.receiver_growth_mib)
    aims = {
        "half the GETs with ten times the objects": 2 * full.gets_per_second >= tenth.gets_per_second,
        "half the PUTs with ten times the objects": 2 * full.puts_per_second >= tenth.puts_per_second,
        "no election": catch_up.elections == 0,
        "no failed request": tenth.failed_requests + full.failed_requests + catch_up.failed_requests == 0,
        "no snapshot after a short absence": not catch_up.needed_snapshot,
        "under 128 MiB of growth during a refill": growth_mib < 128,
    }
    return missed(aims)


def verdict(missed_aims: list[str]) -> str:
    return f"\nMissed aims: {'; '.join(missed_aims)}.\n" if missed_aims else "\nAll aims are met.\n"

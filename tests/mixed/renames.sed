# Adapts the sources of tests/previous-revision to the current `platform` and `types` (sed -E; applied by build.sh).
# A rule can go once that revision has the new name.

# Public names.
s/\bPlantedBug\b/InjectedBug/g
s/\bPlanted\b/InjectedBugs/g
s/\ball_planted\b/injected_bugs/g
s/\bplanted\b/injected/g
s/\.reached\(\)/.coverage()/g
s/\.reached\(/.cover(/g
s/\.lane\(\)/.blocking_pool()/g
s/\bFilling\b/ChunkPolicy/g
s/\bbecomes\b/target_redundancy/g

# Coverage marks: the simulator refuses those that simulator/src/situations.rs does not list.
s/"log written, ballot not"/"log written, vote state not"/
s/"ballot written"/"vote state written"/
s/"(vote|vote refused) in doubt"/"\1 during recovery"/g
s/"replica in doubt has heard the others"/"recovering replica has all log ends"/
s/"offer of a snapshot made anew"/"snapshot offer is repeated"/
s/"replica begins a new life"/"replica starts a new incarnation"/
s/"replica with another state begins anew"/"diverged replica drops its state"/
s/"volume edge is encrypted anew"/"volume edge is encrypted again"/
s/"volume is taken from its tender"/"volume is taken from its maintenance owner"/
s/"volume was tended"/"idle volume was maintained"/

# Adapts the sources of the newest release to the current `platform` and `types` (sed -E; applied by build.sh).
# Add a rule when a public name of those crates or a coverage mark changes; it can go once a release has the new name.

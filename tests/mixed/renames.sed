# Adapts the sources of the newest release to the current `platform` and `types` (sed -E; applied by build.sh).
# Add a rule when a public name of those crates or a coverage mark changes; it can go once a release has the new name.

# A worker's step returns a result.
/^    async fn step\(&mut self\) -> Next \{$/,/^    \}$/ {
  s/-> Next \{$/-> platform::worker::StepResult { Ok(async {/
  s/^    \}$/    }.await) }/
}

# Connections have owners.
s/\.end_a_pause\(\)/.end_a_pause(platform::fair_budget::Holder::Unknown)/

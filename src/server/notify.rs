//! The targets for events that flags and the configuration file name.

use std::collections::BTreeMap;

use cli::failure::Failure;
use cli::input::addresses::host_and_port;
use node::gateways::event_sink::{SinkSettings, kind_of};
use s3_gateway::config::{Config, NotifyTarget};
use s3_gateway::event_targets::check_name;

/// Adds the `--notify` flags to the targets in `config`, and checks them all.
pub fn load(flags: &[String], config: &mut Config) -> Result<BTreeMap<String, SinkSettings>, Failure> {
    let mut places = BTreeMap::new();
    for flag in flags {
        let (name, place) =
            flag.split_once('=').ok_or_else(|| Failure::usage("--notify takes NAME=URL or NAME=FILE"))?;
        let refused = |why: &str| Failure::usage(format!("--notify {name}: {why}"));
        if places.insert(name, place).is_some_and(|other| other != place) {
            return Err(refused("it is given twice; give each target a name of its own"));
        }
        if place.trim().is_empty() || place.split('/').next().and_then(host_and_port).is_some() {
            return Err(refused("give a URL that begins with http:// or https://, or the path of a file"));
        }
        let target = config.notify.entry(name.to_owned()).or_default();
        *target = NotifyTarget { webhook: None, broker: None, file: None, ..target.clone() };
        let path = place.strip_prefix("file://").unwrap_or(place);
        match kind_of(path) {
            "file" => target.file = Some(path.into()),
            "webhook" => target.webhook = Some(place.into()),
            _ => target.broker = Some(place.into()),
        }
    }
    let checked = config.notify.iter().map(|(name, target)| {
        let settings = check_name(name).map_err(str::to_owned).and_then(|()| SinkSettings::of_configured(target));
        Ok((name.clone(), settings.map_err(|why| Failure::usage(format!("notification target {name:?}: {why}")))?))
    });
    checked.collect()
}

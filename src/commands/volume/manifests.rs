//! `bixi volume claim`: the manifests with which Kubernetes uses an existing volume.

use admin_api::volume_claims::{NewAlias, NoteClaim};
use admin_api::volumes::FindVolume;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::output::{end_dry_run, print_result};
use csi::ids::VolumeId;
use platform::Platform;
use serde_json::{Value, json};
use types::volume::split_account;

use super::flags::ClaimArgs;

pub async fn run(platform: &Platform, args: ClaimArgs) -> Result<(), Failure> {
    let invalid =
        || Failure::usage("--handle is a volumeHandle of the volume's account: CLUSTER/ACCOUNT/PARTITION:NUMBER");
    let given = args.handle.as_deref().map(|text| VolumeId::parse(text).ok_or_else(invalid)).transpose()?;
    let admin = Admin::new(platform, &args.change.access)?;
    let volume = admin.call(&FindVolume { name: args.name.clone(), ..FindVolume::default() }).await?.body.volume;
    let alias = match given.as_ref().map(VolumeId::request) {
        Some(FindVolume { name, cluster: Some(cluster), account }) if account.as_ref() == Some(&volume.account) => {
            Some(NewAlias { cluster, id: name })
        }
        Some(_) => return Err(invalid()),
        None => None,
    };
    let own_name = split_account(&volume.name).1.to_ascii_lowercase().replace(['_', '.'], "-");
    let former = volume.provisioning.as_ref().and_then(|provisioning| provisioning.claim.as_ref()?.split_once('/'));
    let (former_namespace, former_name) = former.unwrap_or(("default", own_name.trim_matches('-')));
    let namespace = args.namespace.as_deref().unwrap_or(former_namespace);
    let name = args.claim.as_deref().unwrap_or(former_name);
    let claim = format!("{namespace}/{name}");
    if args.change.dry_run {
        return end_dry_run(args.change.output, &format!("volume {} would become claim {claim}", args.name));
    }
    let found = admin.call(&NoteClaim { name: args.name.clone(), claim, alias }).await?.body;
    let handle = given.map_or_else(|| VolumeId::of(&found), Ok).map_err(|status| Failure::failed(status.message))?;
    let holder = admin.call(&handle.request()).await?.body.volume;
    if holder.id != found.volume.id {
        return Err(Failure::conflict(format!(
            "volume {} was restored in its place and has its handle; make the claim of a clone",
            holder.name
        )));
    }
    let items = manifests(&args, &handle, found.volume.size, &json!({ "namespace": namespace, "name": name }));
    let text = items.each_ref().map(|item| as_yaml(item, "")).join("---\n");
    print_result(args.change.output, &json!({ "apiVersion": "v1", "kind": "List", "items": items }), text.trim_end())
}

/// The two are bound to each other, and deleting them leaves the volume.
fn manifests(args: &ClaimArgs, handle: &VolumeId, size: u64, claim: &Value) -> [Value; 2] {
    let name = format!("bixi-{}", handle.serial());
    let storage = json!({ "storage": size.to_string() });
    let mode = if args.block { "Block" } else { "Filesystem" };
    let of_volume = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": args.storage_class, "volumeMode": mode,
        "capacity": storage, "claimRef": claim, "persistentVolumeReclaimPolicy": "Retain",
        "csi": { "driver": args.driver_name, "volumeHandle": handle.to_string() },
    });
    let of_claim = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": args.storage_class, "volumeMode": mode,
        "resources": { "requests": storage }, "volumeName": name,
    });
    [
        json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name }, "spec": of_volume }),
        json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": claim, "spec": of_claim }),
    ]
}

/// All values keep JSON's quotes, so that a name such as `no` or `1e3` stays text.
fn as_yaml(object: &Value, indent: &str) -> String {
    let lines = object.as_object().into_iter().flatten().map(|(key, value)| match value {
        Value::Object(_) => format!("{indent}{key}:\n{}", as_yaml(value, &format!("{indent}  "))),
        _ => format!("{indent}{key}: {value}\n"),
    });
    lines.collect()
}
